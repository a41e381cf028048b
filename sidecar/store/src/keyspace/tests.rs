use super::*;

fn put(key: &str, value: &str) -> Put {
    Put { key: key.into(), value: value.into(), ..Put::default() }
}

fn all() -> KeyRange {
    KeyRange::new([0], [0])
}

fn execute(keyspace: &mut Keyspace, success: Vec<Operation>) -> Result<Reply, KeyspaceError> {
    keyspace.apply(Command::Execute(Transaction { success, ..Transaction::default() }))
}

/// Executes one operation, and returns the new revision.
fn apply(keyspace: &mut Keyspace, operation: Operation) -> i64 {
    execute(keyspace, vec![operation]).unwrap().revision
}

fn delete(key: &str) -> Operation {
    Operation::Delete(Delete { range: KeyRange::new(key, []), prev_kv: false })
}

fn names(keyspace: &Keyspace, request: &Range) -> Vec<String> {
    let output = keyspace.range(request).unwrap();
    output.keys.into_iter().map(|entry| String::from_utf8(entry.key).unwrap()).collect()
}

/// Revisions, names and values of all events since a revision. A deletion has no value.
fn events(keyspace: &Keyspace, from: i64) -> Vec<(i64, String, Option<String>)> {
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    let all = all();
    let events = keyspace.events(&all, from).unwrap();
    let event = |event: Event<'_>| {
        let KeyValue { key, value, .. } = event.key_value();
        (event.revision(), text(key), (!event.is_deletion()).then(|| text(value)))
    };
    events.map(event).collect()
}

fn event(revision: i64, key: &str, value: Option<&str>) -> (i64, String, Option<String>) {
    (revision, key.into(), value.map(Into::into))
}

#[test]
fn only_changes_of_keys_add_a_revision() {
    let mut keyspace = Keyspace::default();
    assert_eq!(keyspace.revision(), 1);
    assert_eq!(apply(&mut keyspace, Operation::Put(put("a", "1"))), 2);
    assert_eq!(apply(&mut keyspace, Operation::Put(put("a", "1"))), 3, "a put of the same value is a change");
    assert_eq!(apply(&mut keyspace, delete("b")), 3);
    assert_eq!(apply(&mut keyspace, Operation::Range(Range::new(all()))), 3);
    assert_eq!(execute(&mut keyspace, Vec::new()).unwrap().revision, 3);
    assert_eq!(keyspace.apply(Command::GrantLease { id: 7, ttl_s: 10 }).unwrap().revision, 3);
    assert_eq!(keyspace.apply(Command::RevokeLease { id: 7 }).unwrap().revision, 3, "the lease had no keys");
    assert_eq!(keyspace.apply(Command::Compact { revision: 2 }).unwrap().revision, 3);
    let several = ["x", "y", "z"].map(|key| Operation::Put(put(key, "")));
    assert_eq!(execute(&mut keyspace, several.into()).unwrap().revision, 4);
}

#[test]
fn deleted_key_starts_again_with_version_1() {
    let mut keyspace = Keyspace::default();
    for value in ["1", "2"] {
        apply(&mut keyspace, Operation::Put(put("a", value)));
    }
    let read = |keyspace: &Keyspace, revision| {
        let request = Range { revision, ..Range::new(KeyRange::new("a", [])) };
        let key = keyspace.range(&request).unwrap().keys.pop()?;
        Some((key.create_revision, key.mod_revision, key.version, key.value))
    };
    assert_eq!(read(&keyspace, 0), Some((2, 3, 2, b"2".into())));
    assert_eq!(apply(&mut keyspace, delete("a")), 4);
    assert_eq!(read(&keyspace, 0), None);
    apply(&mut keyspace, Operation::Put(put("a", "3")));
    assert_eq!(read(&keyspace, 0), Some((5, 5, 1, b"3".into())));
    assert_eq!([2, 3, 4].map(|revision| read(&keyspace, revision).map(|key| key.2)), [Some(1), Some(2), None]);
}

#[test]
fn range_notation_is_that_of_etcd() {
    let mut keyspace = Keyspace::default();
    for key in ["a", "b", "ba", "c"] {
        apply(&mut keyspace, Operation::Put(put(key, "")));
    }
    let check = |key: &[u8], end: &[u8], expected: &[&str]| {
        let range = KeyRange::new(key, end);
        let contained = ["a", "b", "ba", "c"].into_iter().filter(|name| range.contains(name.as_bytes()));
        assert_eq!(contained.collect::<Vec<_>>(), expected, "{key:?} {end:?}");
        assert_eq!(names(&keyspace, &Range::new(range)), expected, "{key:?} {end:?}");
    };
    check(b"b", b"", &["b"]);
    check(b"b", b"c", &["b", "ba"]);
    check(b"b", b"\0", &["b", "ba", "c"]);
    check(b"\0", b"\0", &["a", "b", "ba", "c"]);
    check(b"b", b"b", &[]);
    check(b"c", b"a", &[]);
    assert_eq!(keyspace.range(&Range::new(KeyRange::new("", "x"))), Err(KeyspaceError::KeyMissing));
}

#[test]
fn page_without_a_count_visits_only_its_own_keys() {
    let mut keyspace = Keyspace::default();
    for key in ["a", "b", "c", "d", "e", "f", "g", "h"] {
        apply(&mut keyspace, Operation::Put(put(key, "")));
    }
    apply(&mut keyspace, delete("g"));
    let page = Range { limit: 2, skip_count: true, ..Range::new(all()) };
    let check = |read: Range, expected: &[&str], visited| {
        assert_eq!(names(&keyspace, &read), expected);
        assert_eq!(keyspace.visited_by(&read, usize::MAX), visited, "{read:?}");
        let counted = keyspace.range(&Range { skip_count: false, ..read.clone() }).unwrap();
        assert_eq!((keyspace.range(&read).unwrap().more, counted.count), (counted.more, 7));
    };
    check(page.clone(), &["a", "b"], 3);
    // Deleted and filtered keys cost time too.
    check(Range { sort_order: SortOrder::Descend, ..page.clone() }, &["h", "f"], 4);
    check(Range { min_mod_revision: 100, ..page.clone() }, &[], 8);
    check(Range { sort_target: SortTarget::ModRevision, ..page.clone() }, &["a", "b"], 8);
    check(Range { count_only: true, ..page.clone() }, &[], 8);
    check(Range { skip_count: false, ..page }, &["a", "b"], 8);
}

#[test]
fn size_of_a_read_is_known_before() {
    let mut keyspace = Keyspace::default();
    for key in ["a", "b", "c"] {
        apply(&mut keyspace, Operation::Put(put(key, "1234")));
    }
    let read = Range::new(all());
    let size = |read: Range| keyspace.read_bytes(&read);
    assert_eq!((size(read.clone()), size(Range { limit: 2, ..read.clone() })), (15, 10));
    assert_eq!([true, false].map(|count_only| size(Range { count_only, keys_only: true, ..read.clone() })), [0, 3]);
    let nested = Transaction { failure: vec![Operation::Range(read.clone())], ..Transaction::default() };
    let with_previous = Operation::Delete(Delete { range: KeyRange::new("a", []), prev_kv: true });
    let operations = vec![Operation::Range(read), Operation::Transaction(nested), delete("b"), with_previous];
    assert_eq!(keyspace.cost([&Transaction { success: operations, ..Transaction::default() }], u64::MAX), 7 * (80 + 5));
}

#[test]
fn message_with_thousands_of_nested_transactions_is_invalid() {
    let nested = |depth| {
        let wrap = |inner, _| Transaction { success: vec![Operation::Transaction(inner)], ..Transaction::default() };
        postcard::to_vec(&(0..depth).fold(Transaction::default(), wrap)).unwrap()
    };
    let is_valid = |bytes: &[u8]| postcard::from_bytes::<Transaction>(bytes).is_ok();
    assert!(is_valid(&nested(50)) && !is_valid(&nested(100)));
    // Each level is a list of no comparisons, and one of a single transaction.
    assert!(!is_valid(&[0, 1, 3].repeat(100_000)));
    assert!(is_valid(&nested(50)), "the limit is for each message");
}

#[test]
fn caller_has_as_many_leases_as_keys() {
    let mut keyspace = Keyspace::default();
    let mut grant = |name, id| {
        let author = Author { name, quota: Usage { keys: 2, bytes: 0 } };
        keyspace.apply_for(Some(author), Command::GrantLease { id, ttl_s: 5 }).map(drop)
    };
    assert_eq!((grant("a", 1), grant("a", 2)), (Ok(()), Ok(())));
    assert_eq!(grant("a", 3), Err(KeyspaceError::TooManyLeases { leases: 2, max: 2 }));
    assert_eq!(grant("b", 3), Ok(()));
}

#[test]
fn limit_applies_after_filters_and_order_and_count_before() {
    let mut keyspace = Keyspace::default();
    for (key, value) in [("a", "3"), ("b", "1"), ("c", "2"), ("d", "0")] {
        apply(&mut keyspace, Operation::Put(put(key, value)));
    }
    let request = Range {
        limit: 2,
        sort_order: SortOrder::Descend,
        sort_target: SortTarget::Value,
        max_mod_revision: 4,
        keys_only: true,
        ..Range::new(all())
    };
    let output = keyspace.range(&request).unwrap();
    assert_eq!(names(&keyspace, &request), ["a", "c"]);
    assert_eq!((output.more, output.count, output.keys[0].value.len()), (true, 4, 0));
    let output = keyspace.range(&Range { limit: 2, count_only: true, ..Range::new(all()) }).unwrap();
    assert_eq!((output.more, output.count, output.keys.len()), (false, 4, 0));
}

#[test]
fn failed_operation_leaves_the_whole_transaction_without_effect() {
    let mut keyspace = Keyspace::default();
    apply(&mut keyspace, Operation::Put(put("a", "1")));
    let before = keyspace.clone();
    let read = |revision| Operation::Range(Range { revision, ..Range::new(all()) });
    let many = (0..=OPERATIONS_MAX).map(|number| Operation::Put(put(&number.to_string(), ""))).collect();
    let wrong = [
        (vec![Operation::Put(Put { lease: 9, ..put("b", "") })], KeyspaceError::LeaseNotFound),
        (vec![Operation::Put(Put { ignore_value: true, ..put("b", "") })], KeyspaceError::KeyNotFound),
        (vec![Operation::Put(Put { ignore_value: true, ..put("a", "2") })], KeyspaceError::ValueProvided),
        (vec![Operation::Put(Put { ignore_lease: true, lease: 1, ..put("a", "2") })], KeyspaceError::LeaseProvided),
        (vec![Operation::Put(put("", "2"))], KeyspaceError::KeyMissing),
        (vec![read(3)], KeyspaceError::FutureRevision),
        (vec![Operation::Put(put("b", "")), delete("b")], KeyspaceError::DuplicateKey),
        (many, KeyspaceError::TooManyOperations),
    ];
    for (operations, error) in wrong {
        let operations = [vec![Operation::Put(put("new", ""))], operations].concat();
        assert_eq!(execute(&mut keyspace, operations), Err(error));
        assert_eq!(keyspace, before, "{error}");
    }
}

#[test]
fn branches_of_a_nested_transaction_may_change_the_same_key() {
    let nested = |success, failure| Operation::Transaction(Transaction { compare: Vec::new(), success, failure });
    let a = || Operation::Put(put("a", ""));
    let transaction = |success| Transaction { success, ..Transaction::default() };
    assert_eq!(transaction(vec![nested(vec![a()], vec![a()])]).check(), Ok(()));
    assert_eq!(transaction(vec![nested(vec![a()], vec![delete("a")])]).check(), Ok(()));
    assert_eq!(transaction(vec![delete("a"), delete("a")]).check(), Ok(()));
    let twice = Err(KeyspaceError::DuplicateKey);
    assert_eq!(transaction(vec![nested(vec![], vec![a()]), a()]).check(), twice);
    assert_eq!(transaction(vec![nested(vec![a()], vec![]), nested(vec![delete("a")], vec![])]).check(), twice);
}

#[test]
fn nested_transaction_uses_the_operations_that_its_parent_has_left() {
    let reads = |number| vec![Operation::Range(Range::new(all())); number];
    let nested = |number| {
        let inner = Operation::Transaction(Transaction { success: reads(number), ..Transaction::default() });
        Transaction { success: [vec![inner], reads(99)].concat(), ..Transaction::default() }.check()
    };
    assert_eq!((nested(28), nested(29)), (Ok(()), Err(KeyspaceError::TooManyOperations)));
}

#[test]
fn comparisons_treat_missing_keys_as_zero_and_never_have_a_missing_value() {
    let mut keyspace = Keyspace::default();
    apply(&mut keyspace, Operation::Put(put("a1", "x")));
    apply(&mut keyspace, Operation::Put(put("a2", "y")));
    let holds = |key: &str, end: &str, target, result| {
        let compare = vec![Compare { range: KeyRange::new(key, end), target, result }];
        keyspace.execute_read_only(&Transaction { compare, ..Transaction::default() }).unwrap().succeeded
    };
    assert!(holds("b", "", CompareTarget::ModRevision(0), CompareResult::Equal));
    assert!(holds("a1", "", CompareTarget::Value(b"x".into()), CompareResult::Equal));
    assert!(!holds("b", "", CompareTarget::Value(b"x".into()), CompareResult::NotEqual));
    assert!(!holds("a", "b", CompareTarget::Value(b"x".into()), CompareResult::Equal), "a2 has another value");
    assert!(holds("a", "b", CompareTarget::Version(0), CompareResult::Greater));
    assert!(holds("a", "b", CompareTarget::CreateRevision(4), CompareResult::Less));
    assert!(holds("a", "b", CompareTarget::Lease(0), CompareResult::Equal));
}

#[test]
fn operations_of_a_transaction_see_the_previous_ones_and_nested_comparisons_do_not() {
    let mut keyspace = Keyspace::default();
    let exists = |key: &str| Compare {
        range: KeyRange::new(key, []),
        target: CompareTarget::Version(0),
        result: CompareResult::Greater,
    };
    let nested = Transaction { compare: vec![exists("a")], success: vec![], failure: vec![delete("c")] };
    let operations =
        vec![Operation::Put(put("a", "1")), Operation::Range(Range::new(all())), Operation::Transaction(nested)];
    let Output::Transaction(output) = execute(&mut keyspace, operations).unwrap().output else { panic!("no output") };
    let [_, OperationOutput::Range(read), OperationOutput::Transaction(nested)] = &output.outputs[..] else {
        panic!("{output:?}")
    };
    assert_eq!((read.revision, read.count, nested.succeeded), (2, 1, false));
}

#[test]
fn compaction_hides_old_revisions_and_keeps_what_a_watch_from_there_needs() {
    let mut keyspace = Keyspace::default();
    apply(&mut keyspace, Operation::Put(put("a", "1")));
    apply(&mut keyspace, Operation::Put(put("b", "1")));
    apply(&mut keyspace, Operation::Put(put("a", "2")));
    apply(&mut keyspace, delete("b"));
    apply(&mut keyspace, Operation::Put(put("a", "3")));
    let compact = |keyspace: &mut Keyspace, revision| keyspace.apply(Command::Compact { revision }).map(drop);
    assert_eq!(compact(&mut keyspace, 0), Ok(()), "once, on a new store");
    assert_eq!(compact(&mut keyspace, 0), Err(KeyspaceError::Compacted));
    assert_eq!(compact(&mut keyspace, 7), Err(KeyspaceError::FutureRevision));
    assert_eq!(compact(&mut keyspace, 5), Ok(()));
    let read = |keyspace: &Keyspace, revision| {
        keyspace.range(&Range { revision, ..Range::new(all()) }).map(|output| output.keys[0].value.clone())
    };
    let unswept = keyspace.clone();
    keyspace.sweep(3);
    assert_eq!(events(&keyspace, 3).len(), 4, "a slow watcher still reads from revision 3");
    keyspace.sweep(i64::MAX);
    assert!(keyspace.bytes() < unswept.bytes());
    for keyspace in [&keyspace, &unswept] {
        assert_eq!(read(keyspace, 4), Err(KeyspaceError::Compacted));
        assert_eq!((read(keyspace, 5), read(keyspace, 0)), (Ok(b"2".into()), Ok(b"3".into())));
        assert_eq!(events(keyspace, 5), [event(5, "b", None), event(6, "a", Some("3"))]);
        assert_eq!(keyspace.hash(0), unswept.hash(0));
        assert!(keyspace.snapshot().eq(unswept.snapshot()));
    }
    assert!(keyspace.events(&all(), 4).is_err());
    compact(&mut keyspace, 6).unwrap();
    keyspace.sweep(i64::MAX);
    assert_eq!(keyspace.bytes(), key_bytes(b"a") + VERSION_OVERHEAD_BYTES + 1, "only `a` is left");
}

#[test]
fn revoked_lease_deletes_its_keys_in_one_revision() {
    let mut keyspace = Keyspace::default();
    let grant = |keyspace: &mut Keyspace, id, ttl_s| keyspace.apply(Command::GrantLease { id, ttl_s }).map(drop);
    grant(&mut keyspace, 7, 10).unwrap();
    assert_eq!(grant(&mut keyspace, 7, 10), Err(KeyspaceError::LeaseExists));
    assert_eq!(grant(&mut keyspace, 8, LEASE_TTL_MAX_S + 1), Err(KeyspaceError::LeaseTtlTooLarge));
    for key in ["b", "a", "kept", "moved"] {
        apply(&mut keyspace, Operation::Put(Put { lease: 7, ..put(key, "") }));
    }
    apply(&mut keyspace, Operation::Put(put("moved", "")));
    apply(&mut keyspace, Operation::Put(Put { ignore_lease: true, ..put("kept", "") }));
    let lease = keyspace.lease(7).unwrap();
    assert_eq!((lease.ttl_s, lease.keys().collect::<Vec<_>>()), (10, vec![&b"a"[..], b"b", b"kept"]));
    assert_eq!(keyspace.apply(Command::RevokeLease { id: 7 }).unwrap().revision, 8);
    assert_eq!(events(&keyspace, 8), ["a", "b", "kept"].map(|key| event(8, key, None)));
    assert_eq!(keyspace.apply(Command::RevokeLease { id: 7 }), Err(KeyspaceError::LeaseNotFound));
}

#[test]
fn event_contains_the_previous_value_until_it_is_compacted() {
    let mut keyspace = Keyspace::default();
    apply(&mut keyspace, Operation::Put(put("a", "1")));
    apply(&mut keyspace, Operation::Put(put("a", "2")));
    apply(&mut keyspace, delete("a"));
    let previous = |keyspace: &Keyspace, from| {
        let all = all();
        let events = keyspace.events(&all, from).unwrap();
        events.map(|event| event.previous().map(|previous| previous.value)).collect::<Vec<_>>()
    };
    assert_eq!(previous(&keyspace, 2), [None, Some(b"1".into()), Some(b"2".into())]);
    keyspace.apply(Command::Compact { revision: 3 }).unwrap();
    assert_eq!(previous(&keyspace, 3), [None, Some(b"2".into())]);
    keyspace.sweep(i64::MAX);
    assert_eq!(previous(&keyspace, 3), [None, Some(b"2".into())]);
}

/// Members with older versions and files on disk have these bytes. A change needs a new format.
#[test]
fn formats_are_pinned() {
    let compare =
        Compare { range: KeyRange::new("a", []), target: CompareTarget::ModRevision(0), result: CompareResult::Equal };
    let success = vec![Operation::Put(Put { lease: 7, ..put("a", "1") }), delete("b")];
    let failure = vec![Operation::Range(Range { limit: 3, ..Range::new(all()) })];
    let mut keyspace = Keyspace::default();
    let commands = [
        (Command::GrantLease { id: 7, ttl_s: 60 }, "020e78"),
        (
            Command::Execute(Transaction { compare: vec![compare], success, failure }),
            "00010161000200000201016101310e000000020162000001000100010006000000000000000000",
        ),
        (Command::Compact { revision: 2 }, "0104"),
        (Command::RevokeLease { id: 300 }, "03d804"),
    ];
    for (command, expected) in commands {
        let bytes = postcard::to_vec(&command).unwrap();
        assert_eq!(hex::encode(&bytes), expected, "{command:?}");
        assert_eq!(postcard::from_bytes(&bytes), Ok(command.clone()));
        let _ = keyspace.apply(command);
    }
    let snapshot: Vec<String> = keyspace.snapshot().map(hex::encode).collect();
    let head = "004d59434b00010404010e780000dc67688ee819ec4eb04c9a7216a4b5ca8e2568e3ac6845249c1c5ee545af6a9f";
    let end = "02f2821f0137df602251875ca8d4f836252f87a9d5873d0584086adfa8039caa5b";
    assert_eq!(snapshot, [head, "0101610404020e000131", end]);
}

#[test]
fn snapshot_has_the_keys_of_its_start_while_they_change() {
    let mut keyspace = Keyspace::default();
    let value = |number: usize| Operation::Put(put(&(number % 30).to_string(), &number.to_string().repeat(5000)));
    for number in 0..50 {
        apply(&mut keyspace, value(number));
    }
    keyspace.apply(Command::Compact { revision: 20 }).unwrap();
    let expected: Vec<Vec<u8>> = keyspace.snapshot().collect();
    assert!(expected.len() > 5);
    let (mut reader, mut blocks) = (keyspace.read_snapshot(), Vec::new());
    while let Some(block) = reader.next_block(&keyspace).unwrap() {
        blocks.push(block);
        for number in 0..10 {
            apply(&mut keyspace, value(number * blocks.len()));
        }
        apply(&mut keyspace, delete("7"));
        keyspace.apply(Command::Compact { revision: keyspace.revision() }).unwrap();
        keyspace.sweep(reader.oldest());
    }
    assert!(blocks == expected);
    let mut late = keyspace.read_snapshot();
    apply(&mut keyspace, value(1));
    keyspace.apply(Command::Compact { revision: keyspace.revision() }).unwrap();
    keyspace.sweep(i64::MAX);
    assert_eq!(late.next_block(&keyspace), Err(KeyspaceError::Compacted));
    let mut other = Keyspace::default().read_snapshot();
    assert_eq!(other.next_block(&Keyspace::default()), Err(KeyspaceError::Compacted));
}

#[test]
fn damaged_or_incomplete_snapshot_is_rejected() {
    let mut keyspace = Keyspace::default();
    apply(&mut keyspace, Operation::Put(put("a", "1")));
    let blocks: Vec<Vec<u8>> = keyspace.snapshot().collect();
    let restore = |blocks: &[Vec<u8>]| {
        let mut restore = Restore::default();
        blocks.iter().try_for_each(|block| restore.add(block))?;
        restore.finish()
    };
    assert_eq!(restore(&blocks), Ok(keyspace));
    assert_eq!(restore(&blocks[..2]), Err(crate::SnapshotError::Damaged));
    assert_eq!(restore(&blocks[1..]), Err(crate::SnapshotError::NotASnapshot));
    for (at, block) in blocks.iter().enumerate() {
        for byte in 0..block.len() {
            let mut damaged = blocks.clone();
            damaged[at][byte] ^= 1;
            assert!(restore(&damaged).is_err(), "byte {byte} of block {at}");
        }
    }
}
