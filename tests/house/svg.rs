//! Draws states and their transitions as an inline SVG that takes the colour and width of its page.

use std::fmt::Write;

/// A transition: the source state, the target state and the label.
pub(crate) type Transition<'a> = (&'a str, &'a str, &'a str);

const BOX_SIZE: (f64, f64) = (92.0, 30.0);
/// The distance between the centres of adjacent states.
const STATE_SPACING: f64 = 148.0;
/// The distance between two lanes (the horizontal parts of arrows), and between a lane and a state.
const LANE_SPACING: f64 = 21.0;
const CHAR_WIDTH: f64 = 5.9;

/// The route of a transition: up from a state, along a lane, and down to the other state.
struct Arrow<'a> {
    from: f64,
    to: f64,
    label: &'a str,
    lane: usize,
}

impl Arrow<'_> {
    const fn x_range(&self) -> (f64, f64) {
        (self.from.min(self.to), self.from.max(self.to))
    }
}

/// Draws the states in a row, in the given order. Transitions to the right are above the row, and
/// transitions to the left below it. `caption` states what applies to every state.
pub(crate) fn draw(
    title: &str,
    states: &[&str],
    transitions: &[Transition<'_>],
    caption: &str,
) -> String {
    let position = |state: &str| {
        let found = states.iter().position(|it| *it == state);
        found.unwrap_or_else(|| panic!("no state {state}"))
    };
    let mut above = Vec::new();
    let mut below = Vec::new();
    for &(from, to, label) in transitions {
        let (from, to) = (position(from), position(to));
        assert_ne!(from, to, "{title}: a transition to the same state cannot be drawn");
        if from < to { above.push((from, to, label)) } else { below.push((from, to, label)) }
    }
    let (above, below) = (lay_out(&above), lay_out(&below));
    let height = |arrows: &[Arrow<'_>]| {
        let lanes = arrows.iter().map(|arrow| arrow.lane + 1).max().unwrap_or(0);
        LANE_SPACING * (lanes as f64 + 0.8)
    };
    let top = height(&above);
    let (width, total_height) =
        (STATE_SPACING * states.len() as f64, top + BOX_SIZE.1 + height(&below) + LANE_SPACING);

    let id = title.to_lowercase().replace(' ', "-");
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" role=\"img\" aria-labelledby=\"{id}-title {id}-text\" \
         viewBox=\"0 0 {width:.0} {total_height:.0}\" width=\"{width:.0}\" \
         style=\"max-width:100%;height:auto;font:11.5px sans-serif\" fill=\"currentColor\" stroke=\"none\">\n"
    );
    let sentences = transitions.iter().map(|(from, to, label)| format!("{from} to {to}: {label}."));
    let sentences = sentences.collect::<Vec<_>>().join(" ");
    writeln!(svg, "<title id=\"{id}-title\">{title}</title>").unwrap();
    writeln!(svg, "<desc id=\"{id}-text\">{sentences} {caption}</desc>").unwrap();
    writeln!(
        svg,
        "<defs><marker id=\"{id}-end\" viewBox=\"0 0 8 8\" refX=\"7\" refY=\"4\" markerWidth=\"8\" markerHeight=\"8\" \
         orient=\"auto\"><path d=\"M0 0 8 4 0 8z\"/></marker></defs>"
    )
    .unwrap();
    for (index, state) in states.iter().enumerate() {
        let middle = STATE_SPACING * (index as f64 + 0.5);
        writeln!(
            svg,
            "<rect x=\"{:.1}\" y=\"{top:.1}\" width=\"{}\" height=\"{}\" rx=\"6\" fill-opacity=\".08\" \
             stroke=\"currentColor\"/><text x=\"{middle:.1}\" y=\"{:.1}\" text-anchor=\"middle\" \
             font-weight=\"bold\">{state}</text>",
            middle - BOX_SIZE.0 / 2.0,
            BOX_SIZE.0,
            BOX_SIZE.1,
            top + BOX_SIZE.1 / 2.0 + 4.0,
        )
        .unwrap();
    }
    for (arrows, edge, direction) in [(&above, top, -1.0), (&below, top + BOX_SIZE.1, 1.0)] {
        for arrow in arrows {
            let lane = edge + direction * LANE_SPACING * (arrow.lane as f64 + 0.8);
            writeln!(
                svg,
                "<path d=\"M{:.1} {edge:.1}V{lane:.1}H{:.1}V{:.1}\" fill=\"none\" stroke=\"currentColor\" \
                 stroke-opacity=\".6\" marker-end=\"url(#{id}-end)\"/><text x=\"{:.1}\" y=\"{:.1}\" \
                 text-anchor=\"middle\">{}</text>",
                arrow.from,
                arrow.to,
                edge + direction * 1.5,
                label_position(arrow, arrows),
                lane - 4.0,
                arrow.label,
            )
            .unwrap();
        }
    }
    let (left, bottom) = ((STATE_SPACING - BOX_SIZE.0) / 2.0, total_height - 6.0);
    writeln!(svg, "<text x=\"{left:.1}\" y=\"{bottom:.1}\">{caption}</text>").unwrap();
    svg.push_str("</svg>\n");
    svg
}

/// Assigns each transition its endpoints and a lane. Shorter transitions are closer to the states.
fn lay_out<'a>(transitions: &[(usize, usize, &'a str)]) -> Vec<Arrow<'a>> {
    // If several arrows touch a state, the endpoints of shorter ones are nested inside those of
    // longer ones.
    let endpoint_x = |state: usize, other: usize| {
        let mut others: Vec<usize> = Vec::new();
        for &(from, to, _) in transitions {
            others.extend((from == state).then_some(to));
            others.extend((to == state).then_some(from));
        }
        others.sort_unstable_by_key(|it| (*it > state, std::cmp::Reverse(*it)));
        others.dedup();
        let (position, count) = (others.iter().position(|it| *it == other).unwrap(), others.len());
        STATE_SPACING * (state as f64 + 0.5)
            + BOX_SIZE.0 * ((position as f64 + 1.0) / (count as f64 + 1.0) - 0.5)
    };
    let mut arrows: Vec<Arrow<'a>> = Vec::new();
    let mut short_first = transitions.to_vec();
    short_first.sort_by_key(|(from, to, _)| from.abs_diff(*to));
    for (from, to, label) in short_first {
        let mut arrow =
            Arrow { from: endpoint_x(from, to), to: endpoint_x(to, from), label, lane: 0 };
        let is_taken = |arrow: &Arrow<'_>| {
            let (left, right) = arrow.x_range();
            arrows.iter().any(|other| {
                let ends = other.x_range();
                other.lane == arrow.lane && ends.0 < right + 6.0 && left < ends.1 + 6.0
            })
        };
        while is_taken(&arrow) {
            arrow.lane += 1;
        }
        arrows.push(arrow);
    }
    arrows
}

/// Returns the x coordinate of an arrow's label: the middle of the widest part of its lane that no
/// other arrow crosses.
fn label_position(arrow: &Arrow<'_>, arrows: &[Arrow<'_>]) -> f64 {
    let (left, right) = arrow.x_range();
    let outer = arrows.iter().filter(|other| other.lane > arrow.lane);
    let mut crossings: Vec<f64> = outer.flat_map(|other| [other.from, other.to]).collect();
    crossings.retain(|crossing| left < *crossing && *crossing < right);
    crossings.extend([left, right]);
    crossings.sort_by(f64::total_cmp);
    let segments = crossings.windows(2).map(|ends| (ends[1] - ends[0], ends[0].midpoint(ends[1])));
    let (width, middle) = segments.max_by(|one, other| one.0.total_cmp(&other.0)).unwrap();
    assert!(arrow.label.len() as f64 * CHAR_WIDTH < width, "no room for \"{}\"", arrow.label);
    middle
}
