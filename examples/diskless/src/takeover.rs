//! A takeover: the recovery of the logs, and the fencing of their previous owner.
//!
//! An owner stores entry *n* + 1 only after its own entry *n*, and each by a conditional put. So an
//! entry of the new owner ends the previous owner's writes, however late their puts arrive.

use crate::format::{self, Entry};
use crate::logs::Logs;
use crate::store::{Error, Kind, Name, Store};
use futures_util::{StreamExt, stream};
use kafka_coordination::Clock;
use tracing::info;

const CONCURRENT_GETS: usize = 16;
/// A running owner can delete the checkpoint that a list has just returned.
const CHECKPOINT_ATTEMPTS: usize = 10;

pub(crate) fn damaged<E: ToString>(name: Name) -> impl FnOnce(E) -> Error {
    move |error| Error::Damaged(name, error.to_string())
}

/// Returns the logs, whose epoch is this owner's. No other owner has `nonce`.
pub(crate) async fn take_over(
    store: &Store,
    clock: &(dyn Clock + Sync),
    nonce: u128,
    hash_seed: u64,
) -> Result<Logs, Error> {
    // This only reads, so a damaged object leaves the store and a running owner as they are.
    let mut logs = load_checkpoint(store, hash_seed).await?;
    replay(store, &mut logs, clock).await?;

    let epoch = claim_epoch(store, logs.epoch, nonce).await?;
    let fence = format::encode(&Entry { epoch, ..Entry::default() }, &[])?;
    while logs.epoch < epoch {
        // The previous owner may win the race for a name, until it notices the new epoch.
        let name = Name(Kind::Entry, logs.next_entry);
        if store.create(name, &fence).await? {
            logs.add_entry(&fence, clock.timestamp()).map_err(damaged(name))?;
            info!(epoch, entry = name.1, "took over the store");
            return Ok(logs);
        }
        replay(store, &mut logs, clock).await?;
    }
    Err(Error::Fenced)
}

async fn load_checkpoint(store: &Store, hash_seed: u64) -> Result<Logs, Error> {
    let mut name = Name(Kind::Checkpoint, 0);
    for _ in 0..CHECKPOINT_ATTEMPTS {
        let Some(number) = store.list_after(Name(Kind::Checkpoint, 0)).await?.pop() else {
            return Logs::restore(format::Checkpoint::default(), 1, hash_seed)
                .map_err(damaged(name));
        };
        name.1 = number;
        if let Some(object) = store.get(name, None).await? {
            let (checkpoint, _) = format::decode(&object).map_err(damaged(name))?;
            return Logs::restore(checkpoint, number, hash_seed).map_err(damaged(name));
        }
    }
    Err(damaged(name)("it is missing"))
}

/// Replays the entries up to the last one that the store lists.
async fn replay(store: &Store, logs: &mut Logs, clock: &(dyn Clock + Sync)) -> Result<(), Error> {
    let last = store.list_after(Name(Kind::Entry, logs.next_entry - 1)).await?.pop();
    let names = (logs.next_entry..=last.unwrap_or(0)).map(|number| Name(Kind::Entry, number));
    let gets = stream::iter(names).map(|name| async move { (name, store.get(name, None).await) });
    let mut objects = gets.buffered(CONCURRENT_GETS);
    while let Some((name, object)) = objects.next().await {
        let object = object?.ok_or("it is missing").map_err(damaged(name))?;
        logs.add_entry(&object, clock.timestamp()).map_err(damaged(name))?;
    }
    Ok(())
}

/// Returns an epoch that no other owner has, above those of all earlier ones.
async fn claim_epoch(store: &Store, replayed: i32, nonce: u128) -> Result<i32, Error> {
    let last = store.list_after(Name(Kind::Owner, 0)).await?.pop().unwrap_or(0);
    let replayed = Name(Kind::Owner, replayed.unsigned_abs().into());
    if last < replayed.1 {
        return Err(damaged(replayed)("it is missing"));
    }
    let name = Name(Kind::Owner, last.saturating_add(1));
    let epoch = name.1.try_into().map_err(damaged(name))?;
    let claim = |nonce: u128| format::encode(&nonce, &[]);
    if !store.create(name, &claim(nonce)?).await? {
        return Err(Error::Fenced);
    }
    // Some stores ignore the condition.
    if store.create(name, &claim(!nonce)?).await? {
        return Err(Error::NoConditionalPuts);
    }
    Ok(epoch)
}
