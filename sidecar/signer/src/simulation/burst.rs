//! Simulates many clients that send requests at the same moment, as they do after a failover.
//!
//! The lease only retains the extrinsics of requests that the submitter has accepted, so no request may wait outside
//! the submitter's queue.

use futures::future::join_all;

use super::*;

async fn simulate() {
    let (chain, folder) = (SimulatedChain::new(0), journals());
    let making = chain.clone();
    tokio::spawn(async move { making.run(Duration::ZERO).await });
    let clock = TokioClock { start: Instant::now(), boot: Duration::from_hours(1) };
    let lease = Arc::new(Lease::new(Rules::KUBERNETES, "pod".into(), Arc::new(clock)));
    let (kept, store) =
        (lease.clone(), Store { server: Arc::default(), line: chain.line(1), is_cut_off: Arc::default() });
    tokio::spawn(async move { kept.keep(&store, CancellationToken::new()).await });
    while lease.held().is_err() {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    let config = SubmitConfig {
        connector: Some(SimulatedClient::new([chain.line(2), chain.line(3)], "pod".into()).connector()),
        ..SubmitConfig::new(vec!["ws://node-0".into()], folder.path().into())
    };
    let gate = Arc::new(SimulatedGate { lease, mistake: Mistake::None });
    let submitter = Submitter::spawn(config, HotkeyPair::from_seed(&[1; 32]).unwrap(), gate).unwrap();
    let handle = submitter.handle();
    let submit = |number: u8| {
        let fields = vec![CommitmentField::Raw(vec![number])];
        let request = Request::Commitment { netuid: NetUid(1), fields, timelocked: None };
        handle.submit(Intent { key: number.to_string(), request, wait: Wait::Finalized })
    };
    // The first request opens the connection.
    submit(0).await.unwrap();

    let asked = Instant::now();
    let list = async { (handle.submissions().await.unwrap().len(), asked.elapsed()) };
    let (answers, (known, waited)) = tokio::join!(biased; join_all((1..=10).map(submit)), list);
    // Only calls to the chain take time on this clock.
    assert_eq!((known, waited), (11, Duration::ZERO));
    for answer in answers {
        // The chain lets some calls fail.
        assert!(matches!(answer, Ok(_) | Err(SubmitError::Dispatch { .. })), "{answer:?}");
    }
}

#[test]
fn requests_that_arrive_together_are_accepted_before_the_next_call_to_the_chain() {
    paused_runtime().block_on(simulate());
}
