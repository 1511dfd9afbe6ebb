//! Root's commands among the files of the service's user.

use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::PathBuf;

use corelog_faults::{ClusterSecurity, report_skipped};

use super::formation::Node;
use super::secured::{run_at, security, until_done};
use super::*;

/// Any user but root. It needs no name.
const SERVICE_USER: u32 = 54321;

fn give_away(path: &Path) -> bool {
    let mut chown = Command::new("chown");
    chown.args(["-Rh", &format!("{SERVICE_USER}:{SERVICE_USER}")]);
    chown.arg(path).output().unwrap().status.success()
}

/// A made-up host and its `etc/corelog`, which is the service's. Only root may read its file
/// `secret`.
fn host() -> Option<(TempDir, PathBuf)> {
    // Other users may not get to the folder of the build.
    let top = tempfile::tempdir().unwrap();
    let etc = top.path().join("etc/corelog");
    let secret = top.path().join("secret");

    ClusterSecurity::init(BINARY, &etc);
    fs::write(&secret, "only_for_root = 1\n").unwrap();
    for (path, mode) in [(top.path(), 0o755), (&secret, 0o600)] {
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    }

    give_away(&etc).then_some((top, etc))
}

#[test]
fn root_reads_the_settings_of_the_service_as_its_user() {
    let Some((top, etc)) = host() else {
        return report_skipped("reading as another user", "needs root");
    };

    let root = top.path().to_str().unwrap();
    let nobody = free_address();
    let is_denied = |arguments: &[&str], words: &str| {
        let (code, out, error) = run_at(&etc, &nobody, arguments);
        assert!(code == 2 && error.contains(words), "{arguments:?}: {error}");
        assert!(!(out + &error).contains("only_for_root"));
    };

    let provider = "config.providers=d\nconfig.providers.d.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider";
    let file = format!("{root}/etc/corelog/client.properties");
    let denied = "Permission denied";
    for (lines, words) in [
        (format!("{provider}\nsasl.username=${{d:{root}:secret}}\nsasl.password=x"), denied),
        (format!("sasl.username=x\nsasl.password.file={root}/secret"), denied),
        (
            format!("sasl.oauthbearer.token.endpoint.url=file:{root}/secret"),
            "does not read a token file",
        ),
    ] {
        fs::write(&file, format!("security.protocol=SASL_SSL\n{lines}\n")).unwrap();
        is_denied(&["topic", "list"], words);
        is_denied(&["topic", "list", "-F", &file], words);
    }

    let config = format!("{root}/etc/corelog/corelog.toml");
    symlink("../../secret", &config).unwrap();
    is_denied(&["config", "explain", &config], denied);

    for folder in ["sys", "proc"] {
        fs::create_dir(top.path().join(folder)).unwrap();
    }
    is_denied(&["tune", "--root", root], denied);

    fs::rename(config, etc.join("authority.key")).unwrap();
    is_denied(&["security", "token"], denied);
}

#[test]
fn the_folder_of_the_settings_becomes_roots_once_no_earlier_version_can_start() {
    let Some((top, etc)) = host() else {
        return report_skipped("the migration of a security directory", "needs root");
    };

    let [data, to, link] = ["data", "state", "link"].map(|name| top.path().join(name));
    fs::create_dir(&data).unwrap();
    fs::write(etc.join("corelog.toml"), format!("data = {data:?}")).unwrap();
    symlink("../../secret", etc.join("planted")).unwrap();

    let migrate = |to: &Path| security(&etc, &["migrate", "--to", to.to_str().unwrap()]);
    let owner = |path: &Path| path.metadata().unwrap().uid();
    assert!(migrate(&to).1.contains("has started with this version"));
    assert!(owner(&etc) == SERVICE_USER && !to.exists());

    let mut node = Node::new();
    let name = node.name();
    let flags = ["--security-dir", etc.to_str().unwrap()];
    node.join_with(&name, &flags);
    node.is_ready();

    until_done(|| {
        fs::copy(node.data().join("member.json"), data.join("member.json")).unwrap();
        assert!(give_away(&data) && give_away(&etc));
        let (_, out, error) = migrate(&to);
        (i32::from(!error.contains("is in use")), out, error)
    });
    node.stop();

    symlink(top.path(), &link).unwrap();
    assert!(migrate(&link).2.contains("is a link") && owner(top.path()) == 0);

    let key = fs::read(etc.join("authority.key")).unwrap();
    // As kills before and after the link `state`.
    for obstacle in [&to, &etc].map(|folder| folder.join("node.pem.new")) {
        fs::create_dir(&obstacle).unwrap();
        assert_eq!((migrate(&to).0, owner(&etc)), (1, SERVICE_USER));
        fs::remove_dir(obstacle).unwrap();
    }

    assert!(migrate(&to).1.contains("belongs to root now"));
    assert_eq!(migrate(&to), (0, String::new(), String::new()));
    assert_eq!(
        [&etc, &etc.join("planted"), &to.join("authority.key")].map(|path| owner(path)),
        [0, 0, SERVICE_USER]
    );
    assert!(fs::read(etc.join("authority.key")).unwrap() == key);

    fs::remove_file(to.join("node.pem")).unwrap();
    node.join_with(&name, &flags);
    node.is_ready();
    assert!(to.join("node.pem").exists() && etc.join("node.pem").is_symlink());

    // Root's own file, which the service's user can't read.
    let password = top.path().join("password");
    fs::copy(etc.join("admin.password"), &password).unwrap();
    let login = format!("sasl.password.file={}", password.display());
    until_done(|| run_at(&etc, &node.kafka(), &["acl", "list", "-X", &login]));
}

#[test]
fn root_is_told_the_remedy_for_its_keys_in_the_folder_of_another_user() {
    let Some((_top, etc)) = host() else {
        return report_skipped("root's keys in another user's folder", "needs root");
    };

    for name in ["authority.key", "node.pem", "client.properties"] {
        std::os::unix::fs::chown(etc.join(name), Some(0), None).unwrap();
    }

    // The missing file ends the command before it connects.
    let login = format!("sasl.password.file={}/missing", etc.display());
    let (_, _, error) = run_at(&etc, &free_address(), &["topic", "list", "-X", &login]);
    assert!(error.contains("chown -R root"), "{error}");

    let (_, _, error) = security(&etc, &["token"]);
    assert!(error.contains("chown -R"), "{error}");
}
