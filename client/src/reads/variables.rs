//! Says which inherited variables count for reuse. No observer sees which of them a program uses.

use std::ffi::OsString;

use proto::digest::Digest;
use proto::flow;
use proto::reads::{INSPECTED_VARIABLES, State};
use proto::status::BlockKind;

/// These differ between two logins, terminals or batch jobs of one person. `PATH` counts through the programs that
/// it leads to.
const OF_SESSION: &str = "BROWSER CLICOLOR COLORFGBG COLORTERM COLUMNS DISPLAY EDITOR GIT_ASKPASS GIT_EDITOR GIT_PAGER \
    GPG_AGENT_INFO GPG_TTY HOST HOSTNAME INVOCATION_ID JOURNAL_STREAM KRB5CCNAME LINES LSCOLORS LS_COLORS MAIL MAKEFLAGS \
    MAKELEVEL MANAGERPID MFLAGS MOTD_SHOWN NO_COLOR OLDPWD PAGER PATH PROMPT PROMPT_COMMAND PS1 PS2 PS4 PWD \
    SESSION_MANAGER SHELL SHLVL STY TEMP TERM TERMCAP TERMINFO TMP TMPDIR VISUAL WINDOW WINDOWID WINDOWPATH XAUTHORITY";

/// The same for the beginnings of names. The last line has the devices that a batch system assigns.
const STARTS_OF_SESSION: &str = "ALACRITTY_ ATUIN_ DBUS_ DESKTOP_ DIRENV_ GHOSTTY_ GIO_ GITHUB_ GNOME_ ITERM_ JPY_ \
    KDE_ KITTY_ KONSOLE_ LSB_ MAKE_TERM NVIM P9K_ PBS_ PMIX_ PYTEST_CURRENT REMUDA_ RUNNER_ SGE_ SLURM SSH_ STARSHIP_ \
    SUDO_ SYSTEMD_ TERM_ TMUX VSCODE_ VTE_ WAYLAND_ WEZTERM_ WSL WT_ XDG_ ZELLIJ _ \
    CUDA_VISIBLE_DEVICES GPU_DEVICE_ORDINAL HIP_VISIBLE_DEVICES ROCR_VISIBLE_DEVICES";

/// A credential is renewed without a change of results, as a secret is.
const ENDS_OF_CREDENTIALS: &str = "_ACCESS_KEY _ACCESS_KEY_ID _API_KEY _PASSWORD _SECRET _TOKEN";

fn counts(name: &str) -> bool {
    !(OF_SESSION.split_whitespace().any(|known| known == name)
        || STARTS_OF_SESSION.split_whitespace().any(|start| name.starts_with(start))
        || ENDS_OF_CREDENTIALS.split_whitespace().any(|end| name.ends_with(end)))
}

/// Returns the [`State::Variables`] of the variables that tasks inherit.
pub fn state_of_variables(variables: impl Iterator<Item = (OsString, OsString)>) -> State {
    let hashed = variables.map(|(name, value)| {
        let digest = Digest::of(BlockKind::Content, value.as_encoded_bytes());
        (name.to_string_lossy().into_owned(), Some(digest.file_id().0 as u64))
    });
    State::Variables(hashed.filter(|(name, _)| counts(name)).collect())
}

/// Returns the variable by which a worker passes that state to its inspecting task.
#[must_use]
pub fn variable_for_inspection(state: &State) -> (OsString, OsString) {
    let digits = String::from_iter(flow::encode(state).iter().map(|byte| format!("{byte:02x}")));
    (INSPECTED_VARIABLES.into(), digits.into())
}

/// Reads that variable.
pub(super) fn state_from_worker() -> Option<State> {
    let digits = std::env::var(INSPECTED_VARIABLES).ok()?;
    let byte_at = |start: usize| u8::from_str_radix(digits.get(start..start + 2)?, 16).ok();
    flow::decode(&(0..digits.len()).step_by(2).map(byte_at).collect::<Option<Vec<_>>>()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_variables_count_but_those_of_the_session_and_credentials() {
        for name in ["MODE", "PYTHONPATH", "LANG", "TZ", "LD_LIBRARY_PATH", "TERMS", "MAX_TOKENS"] {
            assert!(counts(name), "{name}");
        }
        for name in
            ["OLDPWD", "SSH_TTY", "TERM", "TMUX_PANE", "SLURM_JOB_ID", "HF_TOKEN", "_", "PATH"]
        {
            assert!(!counts(name), "{name}");
        }
    }
}
