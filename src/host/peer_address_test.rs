use corelog_config::{UNRESOLVED_PREFIX, format_advertised};

use super::*;

/// Builds lookup results from names and their addresses. A `+` marks an address of this machine.
fn resolved(names: &[(&str, &[&str])]) -> Vec<ResolvedName> {
    let to_entry = |(name, addresses): &(&str, &[&str])| {
        let parse = |text: &str| text.trim_start_matches('+').parse::<IpAddr>().unwrap();
        let local = addresses.iter().filter(|text| text.starts_with('+'));
        ResolvedName {
            name: name.parse().unwrap(),
            addresses: Ok(addresses.iter().map(|text| parse(text)).collect()),
            local_addresses: local.map(|text| parse(text)).collect(),
        }
    };
    names.iter().map(to_entry).collect()
}

#[track_caller]
fn check(
    names: &[(&str, &[&str])],
    listen: Option<&str>,
    advertise: Option<&str>,
    expected: Result<(&str, &str), &str>,
) {
    let listen = listen.map(|text| text.parse().unwrap());
    let advertise = advertise.map(|text| text.parse().unwrap());

    let result = select_peer_address(&resolved(names), listen, advertise.as_ref())
        .map_err(|error| Error::from(error).to_string());
    match (result, expected) {
        (Ok(local_node), Ok((name, listen))) => {
            assert_eq!(
                (&*local_node.name.to_string(), &*local_node.listen.to_string()),
                (name, listen)
            );
        }
        (Err(message), Err(fragment)) => assert!(message.contains(fragment), "{message}"),
        (result, expected) => panic!("{result:?}, not {expected:?}"),
    }
}

#[test]
fn one_machine_for_each_node() {
    let names: [(&str, &[&str]); 3] =
        [("a:9292", &["10.0.0.1"]), ("b:7000", &["+10.0.0.2"]), ("c:9292", &["10.0.0.3"])];

    let b = Ok(("b:7000", "10.0.0.2:7000"));
    check(&names, None, None, b);
    check(&names, Some("0.0.0.0:7000"), None, Ok(("b:7000", "0.0.0.0:7000")));
    check(&names, Some("10.0.0.2:7001"), None, Err("--advertise-peers"));
    check(&names, Some("10.9.0.2:7001"), Some("B:7000"), Ok(("b:7000", "10.9.0.2:7001")));
    check(&names, None, Some("c:9292"), Err("--listen-peers ADDRESS:9292"));
    check(&names, None, Some("d:9292"), Err("none of the nodes in --join a:9292,b:7000"));
}

#[test]
fn several_nodes_on_one_machine() {
    let names: [(&str, &[&str]); 3] = [
        ("localhost:9292", &["+127.0.0.1"]),
        ("localhost:9392", &["+127.0.0.1"]),
        ("localhost:9492", &["+127.0.0.1"]),
    ];
    check(&names, None, None, Ok(("localhost:9292", "127.0.0.1:9292")));
    let second = Ok(("localhost:9392", "127.0.0.1:9392"));
    check(&names, Some("127.0.0.1:9392"), None, second);
    check(&names[1..], None, None, Err("--listen-peers 127.0.0.1:9392"));

    // The same port on several addresses.
    let names: [(&str, &[&str]); 2] = [("a:9292", &["+127.0.0.1"]), ("b:9292", &["+127.0.0.2"])];
    check(&names, None, None, Err("are all this machine"));
    check(&names, Some("127.0.0.2:9292"), None, Ok(("b:9292", "127.0.0.2:9292")));
    check(&names, Some("0.0.0.0:9292"), None, Err("--advertise-peers"));
}

#[test]
fn a_name_that_only_this_machine_reaches_is_reported() {
    let names: [(&str, &[&str]); 2] = [("a:9292", &["+127.0.1.1"]), ("b:9292", &["10.0.0.2"])];
    check(&names, None, None, Err("correct /etc/hosts"));
    check(&names, Some("10.0.0.1:9292"), None, Ok(("a:9292", "10.0.0.1:9292")));
    check(&names[1..], None, None, Err("b:9292 is 10.0.0.2"));
}

#[test]
fn an_initial_member_that_does_not_resolve_is_not_blamed_on_the_hosts_file() {
    let mut names = resolved(&[("localhost:9292", &["+127.0.0.1"]), ("locahost:9392", &[])]);
    names[1].addresses = Err(UNRESOLVED_PREFIX.into());
    let message = Error::from(select_peer_address(&names, None, None).unwrap_err()).to_string();
    let fragment = "locahost:9392: the name does not resolve. Correct it in --join";
    assert!(message.starts_with(fragment), "{message}");
}

#[tokio::test(flavor = "local")]
async fn a_member_listens_where_it_did_while_its_name_is_unknown() {
    let rt = &Runtime::housekeeping();
    let names = corelog_config::parse_peer_names("no-such-node.invalid:9292").unwrap();
    let find = async |last: &str, listen: &[&str]| {
        let mut settings = NodeSettings::default();
        for address in listen {
            settings.set("peers.listen", address).unwrap();
        }

        let local_node = locate_local_node(rt, &mut settings, &names, last.parse().ok(), &[]).await;
        local_node
            .map(|local_node| local_node.unwrap().listen.to_string())
            .map_err(|error| Error::from(error).to_string())
    };

    assert_eq!(find("127.0.0.1", &[]).await, Ok("127.0.0.1:9292".into()));

    // An address for documentation belongs to no machine.
    for last in ["", "192.0.2.1"] {
        let mut settings = NodeSettings::default();
        settings.set("kafka.listen", "0.0.0.0:7").unwrap();
        let local_node = locate_local_node(rt, &mut settings, &names, last.parse().ok(), &[]).await;
        assert_eq!(local_node.unwrap().unwrap().listen.to_string(), "0.0.0.0:9292");

        let refused = find(last, &[]).await.unwrap_err();
        assert!(refused.contains("--listen-peers ADDRESS:9292"), "{refused}");
        let explicit = find(last, &["127.0.0.2:9292"]).await;
        assert_eq!(explicit, Ok("127.0.0.2:9292".into()));
    }
}

#[tokio::test(flavor = "local")]
async fn a_node_that_nobody_names_advertises_its_address() {
    let rt = &Runtime::housekeeping();
    let member: PeerName = "localhost:9292".parse().unwrap();
    let check = async |set: &[(&str, &str)], expected: [&str; 2]| {
        let mut settings = NodeSettings::default();
        for (name, value) in set {
            settings.set(name, value).unwrap();
        }

        let local_node = locate_unlisted_node(rt, &mut settings, &member).await.unwrap();
        assert_eq!([local_node.name.to_string(), local_node.listen.to_string()], expected);
        settings.listeners().unwrap()[0].advertised_host.clone()
    };

    let seen = "127.0.0.1:9292";
    assert_eq!(check(&[], [seen; 2]).await, "127.0.0.1");

    let listen = ("peers.listen", "127.0.0.2:9392");
    assert_eq!(check(&[listen], ["127.0.0.2:9392"; 2]).await, "127.0.0.2");

    let anywhere = ("peers.listen", "0.0.0.0:9392");
    let advertised = ["127.0.0.1:9392", "0.0.0.0:9392"];
    check(&[anywhere], advertised).await;

    let name = ("peers.advertise", "localhost:9492");
    let advertised = check(&[name], ["localhost:9492", "127.0.0.1:9492"]).await;
    assert_eq!(advertised, "localhost");
}

#[tokio::test(flavor = "local")]
async fn a_blank_node_may_be_none_of_those_that_it_names() {
    let rt = &Runtime::housekeeping();
    // An address for documentation belongs to no machine.
    let find = async |names: &str, listen: Option<&str>| {
        let mut settings = NodeSettings::default();
        if let Some(listen) = listen {
            settings.set("peers.listen", listen).unwrap();
        }

        let names = corelog_config::parse_peer_names(names).unwrap();
        match find_in_join_list(rt, &mut settings, &names).await.unwrap() {
            JoinListMatch::Listed(local_node) => local_node.name.to_string(),
            JoinListMatch::NotListed(message) => message,
        }
    };

    let local = "127.0.0.1:9292";
    assert_eq!(find(local, None).await, local);

    for (names, listen) in [
        (local, Some("127.0.0.1:9392")),
        // Another node of this machine has the same port.
        ("127.0.0.3:9292", Some("127.0.0.5:9292")),
        ("192.0.2.1:9292", None),
        // Only `--advertise-peers` can claim that this address reaches this machine.
        ("192.0.2.1:9292", Some("127.0.0.1:9292")),
    ] {
        let message = find(names, listen).await;
        assert!(message.contains("--advertise-peers"), "{message}");
    }
}

#[test]
fn a_node_alone_listens_for_others_beside_its_clients() {
    let check = |set: &[(&str, &str)], expected: Option<[&str; 2]>| {
        let mut settings = NodeSettings::default();
        for (name, value) in set {
            settings.set(name, value).unwrap();
        }

        let local_node = default_peer_address(&settings, 1);
        let local_node = local_node
            .map(|local_node| [local_node.name.to_string(), local_node.listen.to_string()]);
        assert_eq!(local_node, expected.map(|texts| texts.map(str::to_owned)));
    };

    check(&[], Some(["127.0.0.1:9292"; 2]));
    let anywhere = ("kafka.listen", "0.0.0.0:7");
    let named = ("kafka.advertise", "a:8");
    check(&[anywhere, named], Some(["a:9292", "0.0.0.0:9292"]));

    check(&[("kafka.listen", "[::1]:7")], Some(["[::1]:9292"; 2]));
    let ipv6 = [("kafka.listen", "[::]:7"), ("kafka.advertise", "[2001:db8::1]:8")];
    check(&ipv6, Some(["[2001:db8::1]:9292", "[::]:9292"]));

    // This address would send each peer to its own machine, as it does with clients.
    check(&[anywhere, ("kafka.advertise", "0.0.0.0:8")], None);

    // The port would bypass the logins.
    let logins = ("protocol", "SASL_PLAINTEXT");
    check(&[logins], None);
    check(&[logins, ("insecure", "true")], Some(["127.0.0.1:9292"; 2]));
}

#[tokio::test(flavor = "local")]
async fn clients_are_served_under_the_same_name() {
    let rt = &Runtime::housekeeping();
    let mut settings = NodeSettings::default();
    let names = corelog_config::parse_peer_names("localhost:9292,localhost:9392").unwrap();

    let local_node = locate_local_node(rt, &mut settings, &names, None, &[]).await;
    let local_node = local_node.unwrap().unwrap();
    assert_eq!(local_node.name.to_string(), "localhost:9292");

    let listeners = settings.listeners().unwrap();
    assert!(listeners[0].bind_address.ip().is_loopback());
    assert_eq!(format_advertised(&listeners[0]), "PLAINTEXT://localhost:9092");

    let mut settings = NodeSettings::default();
    settings.set("kafka.listen", "127.0.0.1:7").unwrap();
    settings.set("kafka.advertise", "x:8").unwrap();
    locate_local_node(rt, &mut settings, &names, None, &[]).await.unwrap();
    let listeners = settings.listeners().unwrap();
    assert_eq!(listeners[0].bind_address.port(), 7);
    assert_eq!(format_advertised(&listeners[0]), "PLAINTEXT://x:8");
}

#[test]
fn a_name_that_also_leads_elsewhere_is_nobodys_own() {
    let check = |names: &[(&str, &[&str])], advertise: Option<&str>, expected: &str| {
        let advertise = advertise.map(|text| text.parse().unwrap());
        let result = match match_join_list(resolved(names), None, advertise.as_ref()).unwrap() {
            JoinListMatch::Listed(local_node) => format!("this is {}", local_node.name),
            JoinListMatch::NotListed(message) => message,
        };
        assert!(result.contains(expected), "{result}");
    };

    let shared: (&str, &[&str]) = ("all:1", &["10.0.0.1", "+10.0.0.2"]);
    check(&[shared], None, "no node's own name");
    check(&[shared], Some("all:1"), "no node's own name");
    check(&[shared, ("c:1", &["10.0.0.3"])], None, "no node's own name");
    check(&[shared, ("b:1", &["+10.0.0.2"])], None, "this is b:1");
    check(&[shared, ("c:1", &["10.0.0.3"])], Some("all:1"), "this is all:1");

    for addresses in
        [["+10.0.0.2", "+10.1.0.2"], ["+10.0.0.2", "2001:db8::1"], ["+127.0.0.1", "::1"]]
    {
        check(&[("b:1", &addresses)], None, "this is b:1");
    }
}

#[test]
fn a_bridge_for_containers_is_the_last_choice() {
    let addresses =
        ["10.8.0.1", "10.77.0.2", "192.168.0.2"].map(|text| text.parse::<IpAddr>().unwrap());
    let [bridge, private, public] = addresses;
    let first = |facing: &[IpAddr], outward| {
        let mut local = addresses;
        sort_by_preference(&mut local, facing, outward);
        local[0]
    };

    assert_eq!(first(&[private], Some(public)), private);
    assert_eq!(first(&[public, private], Some(public)), private);
    assert_eq!(first(&[], Some(public)), public);
    assert_eq!(first(&[], None), bridge, "nothing tells them apart");
}
