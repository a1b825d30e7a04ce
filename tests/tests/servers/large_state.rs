//! A control state that fits neither a log entry nor a message is restored, and reaches new members.

use cluster::{ClusterLevel, ClusterSettings, ControlCommand, ControlState, MemberRole};
use model::{BlockId, BlockMeta, BlockRange, Epoch};
use proto::connect::{Connector, MESSAGE_BYTES_MAX};
use tests::control::{LONG_LEASE, MemControl};

/// Few blocks with a long label are much faster to decode than many, and only the bytes matter here.
const BLOCK_BYTES: usize = 1 << 16;

/// Restores a state of more than this size, which release 0.2.0 left in its bucket.
async fn restored(connector: &Connector, bytes: usize) -> MemControl {
    let mut lost = ControlState::default();
    lost.level = ClusterLevel(3);
    lost.apply(ControlCommand::Establish { settings: ClusterSettings::default(), ingesters: Vec::new() });
    for number in 0..(bytes / BLOCK_BYTES) as i64 {
        let meta = BlockMeta {
            id: BlockId(number as u128),
            range: BlockRange::from_ms(number, number + 1),
            external_labels: [("cluster".to_owned(), "x".repeat(BLOCK_BYTES))].into(),
            ..BlockMeta::default()
        };
        lost.apply(ControlCommand::PublishBlock { meta: Box::new(meta) });
    }
    let control = MemControl::new(connector, LONG_LEASE);
    control.plane.restore(Box::new(lost.clone()), "new", &[]).await.expect("it is committed");
    let raise = ControlCommand::RaiseLevel {
        level: ClusterLevel::LAST_RELEASE,
        newest_member: Epoch(0),
        release: String::new(),
    };
    lost.apply(raise);
    assert!(control.state().catalogue == lost.catalogue, "a restore changes what a raise changes");
    control
}

#[tokio::test(flavor = "multi_thread")]
async fn a_state_larger_than_a_message_is_restored_and_watched() {
    let connector = Connector::default();
    let control = restored(&connector, MESSAGE_BYTES_MAX).await;
    let state = control.state();
    assert_eq!(state.level, ClusterLevel::LAST_RELEASE);
    assert_eq!(state.encoded_bytes(), state.encode().len() as u64);
    let session = control.session(MemberRole::Querier, "new").await;
    let later = control.add_member(MemberRole::Gateway, "later", "");
    session.watch().wait_for(|state| state.members.contains_key(&later)).await.expect("it follows");
    assert!(session.state().catalogue == control.state().catalogue);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scraper_follows_members_and_versions_without_the_blocks() {
    let connector = Connector::default();
    let control = restored(&connector, 1 << 20).await;
    let session = control.session(MemberRole::Scraper, "new").await;
    let later = control.add_member(MemberRole::Gateway, "later", "");
    session.watch().wait_for(|state| state.members.contains_key(&later)).await.expect("it follows");
    let meta = BlockMeta { id: BlockId(99), range: BlockRange::from_ms(99, 100), ..BlockMeta::default() };
    control.apply(ControlCommand::PublishBlock { meta: Box::new(meta) });
    let state = control.state();
    // A version that stayed behind would keep blocks from being deleted.
    session.watch().wait_for(|known| known.version == state.version).await.expect("it follows");
    assert_eq!((&session.state().members, session.state().catalogue.block_count()), (&state.members, 0));
}
