use kafka_coordination::RequestId;
use kafka_coordination::kraft::log::{ControlLog, ControlRecord};
use kafka_coordination::kraft::voter_changes::*;
use kafka_coordination::kraft::voters::Endpoint;

type ChangeResult = Result<(), ChangeError>;

/// Your Raft.
trait Raft {
    fn log(&self) -> &ControlLog;
    /// Appends one control batch at the end of the log, and reports it to `log`. If that happens
    /// later, execute the effects again then. If it fails, step down.
    fn append(&mut self, records: &[ControlRecord]);
    /// Sends `ApiVersions`. The outcome goes to `VoterChanges::probed`.
    fn probe(&mut self, id: ProbeId, endpoint: Endpoint);
    fn respond(&mut self, to: RequestId, result: ChangeResult, leader: Option<CurrentLeader>);
    fn resign(&mut self);
}

/// Call this after each call of `changes`, also after `new` and `close`.
fn execute_effects(changes: &mut VoterChanges, raft: &mut impl Raft) -> Result<(), LeaderError> {
    while let Some(effect) = changes.poll_effect(raft.log())? {
        match effect {
            ChangeEffect::Append { records } => raft.append(&records),
            ChangeEffect::Probe { id, endpoint, .. } => raft.probe(id, endpoint),
            ChangeEffect::Answer { request, result, leader } => raft.respond(request, result, leader),
            ChangeEffect::Resign => raft.resign(),
        }
    }
    Ok(())
}
