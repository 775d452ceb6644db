//! Compiles a parsed regex to the instructions of an NFA (Thompson's construction), and runs them
//! on one character.
//!
//! The engines of `regex-automata` neither count their work nor pause, which is why this one exists.

use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use regex_syntax::hir::{ClassUnicode, ClassUnicodeRange};

use super::parser::{Look, Node};

/// The index of an instruction. Its range is the limit on their number. Without counted repetitions,
/// a regex has at most two for each byte, so the longest one fits.
pub(super) type Address = u16;

/// Each continues with the next one, apart from `Jump`. Offsets are relative and wrap around, so a
/// repetition can copy instructions.
#[derive(Clone, Copy, Debug)]
enum Instruction {
    /// Consumes a character of the class with this index.
    Class(u16),
    Look(Look),
    /// Also continues at this offset.
    Split(Address),
    Jump(Address),
    /// Consumes the end of the text.
    End,
}

#[derive(Debug)]
struct Class {
    /// A bit for each ASCII character in `ranges`.
    ascii: u128,
    ranges: ClassUnicode,
}

impl Class {
    fn new(ranges: &ClassUnicode) -> Self {
        let from = |first: u32| u128::MAX.checked_shl(first).unwrap_or(0);
        let bits =
            |it: &ClassUnicodeRange| from(it.start().into()) & !from(u32::from(it.end()) + 1);
        let ascii = ranges.iter().take_while(|it| it.start().is_ascii()).map(bits).sum();
        Self { ascii, ranges: ranges.clone() }
    }

    fn contains(&self, character: char) -> bool {
        if character.is_ascii() {
            return self.ascii >> u32::from(character) & 1 == 1;
        }
        let ranges = self.ranges.ranges();
        let range = ranges.get(ranges.partition_point(|it| it.end() < character));
        range.is_some_and(|it| it.start() <= character)
    }
}

/// What assertions need to know about the character on one side of a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Neighbor {
    None,
    Newline,
    Word,
    Other,
}

impl Neighbor {
    pub(super) const fn of(character: Option<char>) -> Self {
        match character {
            None => Self::None,
            Some('\n') => Self::Newline,
            Some('0'..='9' | 'A'..='Z' | '_' | 'a'..='z') => Self::Word,
            Some(_) => Self::Other,
        }
    }
}

fn holds(look: Look, before: Neighbor, after: Neighbor) -> bool {
    match look {
        Look::TextStart => before == Neighbor::None,
        Look::TextEnd => after == Neighbor::None,
        Look::LineStart => matches!(before, Neighbor::None | Neighbor::Newline),
        Look::LineEnd => matches!(after, Neighbor::None | Neighbor::Newline),
        Look::WordBoundary => (before == Neighbor::Word) != (after == Neighbor::Word),
        Look::NoWordBoundary => (before == Neighbor::Word) == (after == Neighbor::Word),
    }
}

#[derive(Debug, Default)]
pub(super) struct Program {
    /// Each with the number of the last step that has visited it.
    instructions: Vec<(Instruction, u32)>,
    classes: Vec<Class>,
    /// The number of steps so far.
    steps: u32,
}

impl Program {
    /// `None` if there are too many instructions. O(nodes + instructions).
    pub(super) fn compile(regex: &Node) -> Option<Self> {
        let mut program = Self::default();
        program.add(regex)?;
        program.push(Instruction::End)?;
        program.next_address()?;
        Some(program)
    }

    pub(super) const fn len(&self) -> usize {
        self.instructions.len()
    }

    fn next_address(&self) -> Option<Address> {
        self.len().try_into().ok()
    }

    fn push(&mut self, instruction: Instruction) -> Option<Address> {
        let address = self.next_address()?;
        self.instructions.push((instruction, 0));
        Some(address)
    }

    /// Points these splits and jumps at the next instruction that is added.
    fn patch(&mut self, addresses: impl IntoIterator<Item = Address>) -> Option<()> {
        let target = self.next_address()?;
        for address in addresses {
            if let (Instruction::Split(offset) | Instruction::Jump(offset), _) =
                self.instructions.get_mut(usize::from(address))?
            {
                *offset = target - address;
            }
        }
        Some(())
    }

    fn add(&mut self, node: &Node) -> Option<()> {
        match node {
            Node::Class(ranges) => {
                self.push(Instruction::Class(self.classes.len().try_into().ok()?))?;
                self.classes.push(Class::new(ranges));
                Some(())
            }
            Node::Look(look) => self.push(Instruction::Look(*look)).map(drop),
            Node::Concatenation(parts) => parts.iter().try_for_each(|part| self.add(part)),
            Node::Alternation(branches) => {
                let (last, others) = branches.split_last()?;
                let mut exits = Vec::new();
                for branch in others {
                    let split = self.push(Instruction::Split(0))?;
                    self.add(branch)?;
                    exits.push(self.push(Instruction::Jump(0))?);
                    self.patch([split])?;
                }
                self.add(last)?;
                self.patch(exits)
            }
            Node::Repetition { min, max, node } => self.add_repetition(*min, *max, node),
        }
    }

    fn add_repetition(&mut self, min: u32, max: Option<u32>, node: &Node) -> Option<()> {
        let (mut exits, mut last_copy) = (Vec::new(), 0..0);
        for count in 0..max.unwrap_or_else(|| min.max(1)) {
            if count >= min {
                exits.push(self.push(Instruction::Split(0))?);
            }
            let start = self.next_address()?;
            if count == 0 {
                self.add(node)?;
            } else {
                self.instructions.extend_from_within(last_copy);
            }
            last_copy = usize::from(start)..self.len();
            if last_copy.is_empty() {
                break;
            }
        }
        if max.is_none() {
            let len = Address::try_from(last_copy.len()).ok()?;
            self.push(Instruction::Split(len.wrapping_neg()))?;
        }
        self.patch(exits)
    }

    /// A string with which each matching text begins.
    pub(super) fn literal_prefix(&self) -> String {
        let consuming = self.instructions.iter().filter(|it| !matches!(it.0, Instruction::Look(_)));
        let literals = consuming.map_while(|&(instruction, _)| {
            let Instruction::Class(index) = instruction else { return None };
            match self.classes.get(usize::from(index))?.ranges.ranges() {
                [only] if only.start() == only.end() => Some(only.start()),
                _ => None,
            }
        });
        literals.collect()
    }

    /// Runs the threads at these addresses until each has consumed `next` or has failed. `None` is the
    /// end of the text. Returns the sorted addresses of the remaining threads, and the work done.
    /// No instruction is visited twice.
    pub(super) fn step(
        &mut self,
        threads: &[Address],
        before: Neighbor,
        next: Option<char>,
    ) -> (Vec<Address>, usize) {
        if self.steps == u32::MAX {
            self.instructions.iter_mut().for_each(|it| it.1 = 0);
            self.steps = 0;
        }
        self.steps += 1;
        let (mut remaining, mut visits, after) = (Vec::new(), 0, Neighbor::of(next));
        let mut stack: Vec<_> = threads.iter().rev().copied().collect();
        while let Some(mut address) = stack.pop() {
            while let Some((instruction, visited)) = self.instructions.get_mut(usize::from(address))
                && *visited != self.steps
            {
                (*visited, visits) = (self.steps, visits + 1);
                match *instruction {
                    Instruction::Class(index) => {
                        let class = self.classes.get(usize::from(index));
                        if class.zip(next).is_some_and(|(class, next)| class.contains(next)) {
                            remaining.push(address + 1);
                        }
                        break;
                    }
                    Instruction::End => {
                        remaining.extend(next.is_none().then_some(address + 1));
                        break;
                    }
                    Instruction::Look(look) if holds(look, before, after) => address += 1,
                    Instruction::Look(_) => break,
                    Instruction::Split(offset) => {
                        stack.push(address.wrapping_add(offset));
                        address += 1;
                    }
                    Instruction::Jump(offset) => address = address.wrapping_add(offset),
                }
            }
        }
        let sort_work = sort_distinct(&mut remaining);
        (remaining, visits + sort_work)
    }
}

/// Sorts in linear time, by a bit for each address. Returns the work done.
fn sort_distinct(addresses: &mut Vec<Address>) -> usize {
    let Some(first) = addresses.iter().copied().min() else { return 0 };
    let last = addresses.iter().copied().fold(first, Address::max);
    let mut words = vec![0_u64; usize::from(last - first) / 64 + 1];
    for offset in addresses.drain(..).map(|it| usize::from(it - first)) {
        if let Some(word) = words.get_mut(offset / 64) {
            *word |= 1 << (offset % 64);
        }
    }
    for (base, mut word) in (first..=last).step_by(64).zip(words.iter().copied()) {
        while word != 0 {
            #[expect(clippy::cast_possible_truncation, reason = "it is below 64")]
            addresses.push(base + word.trailing_zeros() as Address);
            word &= word - 1;
        }
    }
    addresses.len() + words.len()
}
