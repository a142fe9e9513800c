//! Extracts `raftsman` commands from shell snippets.

/// Returns the arguments of each command that runs `raftsman`.
pub fn raftsman_commands(text: &str) -> Vec<Vec<String>> {
    let mut invocations = Vec::new();
    let mut pending = String::new();

    for line in text.replace("\\\n", " ").lines() {
        pending.push_str(line);
        match shlex::split(&pending) {
            Some(words) => {
                invocations.extend(substituted_commands(&pending));
                let commands = words.split(|word| ["&&", "||", "|", ";", "&"].contains(&word.as_str()));
                invocations.extend(commands.filter_map(command));
                pending.clear();
            }
            // A quoted string continues on the next line.
            None => pending.push('\n'),
        }
    }

    assert!(pending.is_empty(), "invalid shell syntax: {pending}");
    invocations
}

/// Commands in command or process substitutions, such as `source <(raftsman completion bash)`.
fn substituted_commands(line: &str) -> Vec<Vec<String>> {
    let inner = line.split("(raftsman ").skip(1).filter_map(|rest| rest.split(')').next());
    inner.filter_map(|words| shlex::split(&format!("raftsman {words}"))).collect()
}

fn command(words: &[String]) -> Option<Vec<String>> {
    let is_assignment = |word: &String| {
        word.split_once('=')
            .is_some_and(|(name, _)| name.chars().all(|letter| letter.is_ascii_uppercase() || letter == '_'))
    };

    let mut rest = words;
    while let [first, others @ ..] = rest {
        match first.as_str() {
            "sudo" => rest = others,
            // Skip the host.
            "ssh" => rest = others.get(1..)?,
            _ if is_assignment(first) => rest = others,
            "raftsman" => {
                let end = rest
                    .iter()
                    .position(|word| word.starts_with(['<', '>']) || word.starts_with("2>"))
                    .unwrap_or(rest.len());
                return Some(rest[..end].to_vec());
            }
            _ => return None,
        }
    }

    None
}

#[test]
fn finds_commands_in_shell_constructs() {
    let commands_in =
        |text: &str| raftsman_commands(text).iter().map(|words| words.join(" ")).collect::<Vec<_>>().join("; ");

    assert_eq!(
        commands_in("sudo raftsman up --masters 3 \\\n  --nodes 1   # a cluster"),
        "raftsman up --masters 3 --nodes 1"
    );
    assert_eq!(
        commands_in("ssh root@m1 raftsman upgrade && A=b raftsman status | head"),
        "raftsman upgrade; raftsman status"
    );
    assert_eq!(commands_in("source <(raftsman completion bash)"), "raftsman completion bash");
    assert_eq!(commands_in("raftsman kubeconfig > k\nkubectl get pods"), "raftsman kubeconfig");
}
