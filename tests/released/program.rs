//! The programs of today, on directories of the released ones, and a client.

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::{RequestHeader, ResponseHeader};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request};
use std::fs;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};

/// These tests belong to the package in `crates/hosts`.
pub(crate) const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

const PACKAGE: &str = "kafka-coordination";

/// How many copies were made.
static COPIES: AtomicU32 = AtomicU32::new(0);

/// A copy of a released directory, which goes with it.
pub(crate) struct Directory(PathBuf);

impl Directory {
    pub(crate) fn copy(name: &str) -> Self {
        let from = Path::new(REPOSITORY).join("tests/released/directories");
        let copy_number = COPIES.fetch_add(1, Ordering::Relaxed);
        let to = Path::new(env!("CARGO_TARGET_TMPDIR"));
        let to = to.join(format!("released-{}-{copy_number}", std::process::id()));
        copy(&from.join(name), &to);
        Self(to)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let (path, name) = { entry.map(|entry| (entry.path(), entry.file_name())) }.unwrap();
        if path.is_dir() {
            copy(&path, &to.join(name));
        } else {
            fs::copy(&path, to.join(name)).unwrap();
        }
    }
}

/// The path of a program, which Cargo builds first.
fn example(name: &str) -> PathBuf {
    static PROFILE: LazyLock<PathBuf> = LazyLock::new(|| {
        let name = if cfg!(debug_assertions) { "debug" } else { "release" };
        let profile = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name(name);
        let mut cargo = Command::new(env!("CARGO"));
        cargo.args(["build", "--locked", "--quiet", "--workspace", "--all-features"]);
        cargo.args(["broker", "controller", "diskless"].map(|it| format!("--bin={PACKAGE}-{it}")));
        cargo.arg("--example=exactly_once");
        // Cargo sets these for a test, and the build script of `ring` watches them. This build and
        // the next one would each compile `ring` again, and all that depends on it.
        let is_of_package =
            |name: &str| name.starts_with("CARGO_MANIFEST_") || name.starts_with("CARGO_PKG_");
        for (name, _) in std::env::vars_os().filter(|it| it.0.to_str().is_some_and(is_of_package)) {
            cargo.env_remove(name);
        }
        cargo.current_dir(REPOSITORY);
        cargo.arg("--target-dir").arg(profile.parent().unwrap());
        if profile.ends_with("release") {
            cargo.arg("--release");
        }
        assert!(cargo.status().unwrap().success());
        profile
    });
    match name {
        "exactly_once" => PROFILE.join("examples").join(name),
        _ => PROFILE.join(format!("{PACKAGE}-{name}")),
    }
}

/// What an example prints when it is run with these arguments and ends by itself.
pub(crate) fn output(name: &str, arguments: &[&str]) -> String {
    let output = Command::new(example(name)).args(arguments).output().unwrap();
    String::from_utf8(output.stdout).unwrap()
}

/// An example that runs, and is killed in the end.
pub(crate) struct Program {
    process: Child,
    lines: BufReader<ChildStdout>,
}

impl Program {
    pub(crate) fn start(name: &str, directory: &Directory, arguments: &[&str]) -> Self {
        Self::with_arguments(
            name,
            &[&["--data-dir", directory.0.to_str().unwrap()], arguments].concat(),
        )
    }

    pub(crate) fn with_arguments(name: &str, arguments: &[&str]) -> Self {
        let mut command = Command::new(example(name));
        command.args(arguments).stdout(Stdio::piped());
        let mut process = command.spawn().unwrap();
        let lines = BufReader::new(process.stdout.take().unwrap());
        Self { process, lines }
    }

    /// Waits for a line of which `find` makes something. `None` if the program ends before.
    pub(crate) fn wait_for<T>(&mut self, find: impl Fn(&str) -> Option<T>) -> Option<T> {
        let mut line = String::new();
        while self.lines.read_line(&mut line).unwrap() > 0 {
            if let Some(found) = find(line.trim_end()) {
                return Some(found);
            }
            line.clear();
        }
        None
    }

    /// Waits until the program listens, and connects to it.
    pub(crate) fn connect(&mut self) -> Client {
        let address = self.wait_for(|line| line.strip_prefix("listening on ").map(str::to_owned));
        Client::connect(address.unwrap())
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

pub(crate) struct Client {
    stream: TcpStream,
}

impl Client {
    pub(crate) fn connect(address: impl ToSocketAddrs) -> Self {
        Self { stream: TcpStream::connect(address).unwrap() }
    }

    /// Sends a request and waits for its answer.
    pub(crate) fn call<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        let header =
            RequestHeader::default().with_request_api_key(R::KEY).with_request_api_version(version);
        let mut frame = BytesMut::new();
        header.encode(&mut frame, R::header_version(version)).unwrap();
        request.encode(&mut frame, version).unwrap();
        let mut answer = self.exchange(&frame);
        ResponseHeader::decode(&mut answer, R::Response::header_version(version)).unwrap();
        R::Response::decode(&mut answer, version).unwrap()
    }

    /// Sends an encoded request, and returns the response with its header.
    pub(crate) fn exchange(&mut self, request: &[u8]) -> Bytes {
        write_frame(&mut self.stream, request).unwrap();
        read_frame(&mut self.stream).unwrap()
    }
}

pub(crate) fn write_frame(stream: &mut TcpStream, frame: &[u8]) -> io::Result<()> {
    stream.write_all(&[&u32::try_from(frame.len()).unwrap().to_be_bytes(), frame].concat())
}

pub(crate) fn read_frame(stream: &mut TcpStream) -> io::Result<Bytes> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut frame = vec![0; usize::try_from(u32::from_be_bytes(length)).unwrap()];
    stream.read_exact(&mut frame)?;
    Ok(frame.into())
}
