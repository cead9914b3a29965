//! Tests forgetting jobs by a rule, and copying and moving names.

use crate::support::lab::{Equipment, Lab};

#[test]
fn a_rule_forgets_old_generations_and_spares_the_last_good_one() {
    let lab = Lab::start(1, Equipment::default());
    let left = "remuda jobs | tail -n +2 | wc -l";
    lab.site.ok(
        "for n in 1 2 3; do remuda submit --wait --name fit -- echo $n >>jobs; submit --name other -- true; done
         submit --name fit -- false || true; remuda submit --name fit --hold -- true",
    );
    lab.site.says("remuda forget fit --dry-run", 2, "--dry-run needs");
    lab.site.says("remuda forget typo --keep 1", 2, "none of your jobs");
    lab.site.prints(
        &format!(
            "remuda forget --keep 1 --dry-run | grep -c done; remuda forget --older-than 1h; {left}
             remuda forget fit --keep 1 | sort | cmp - <(head -n 2 jobs | sort); remuda logs $(tail -n 1 jobs)
             sleep 1; remuda forget --older-than 1s --keep 2 | wc -l; remuda forget --older-than 1s | wc -l; {left}"
        ),
        "4\n8\n3\n1\n4\n1\n",
    );
}

#[test]
fn a_name_is_copied_and_moved_without_a_transfer() {
    let lab = Lab::start(1, Equipment::default());
    lab.site.prints(
        "mkdir -p data/sub; seq 2000000 >data/sub/large; echo 'echo ran' >tool; chmod 755 tool
         { remuda put data data >address; remuda put tool tool
           remuda put name:data/sub sub; remuda put name:data/sub/large large; remuda put name:tool moved --move
           remuda rm data; remuda put $(cat address) back; remuda ring sweep --wait
           remuda get name:back back; remuda get name:sub sub; remuda get name:moved moved; } >&2
         diff -r data back; diff -r data/sub sub; remuda cat name:large | cmp - sub/large; ./moved
         remuda ls | awk 'NR > 1 { print $1 }' | paste -sd,",
        "ran\nback,large,moved,sub\n",
    );
    for wrong in ["name:sub sub", "name:back/sub new", "tool new"] {
        lab.site.says(&format!("remuda put {wrong} --move"), 2, "a whole name");
    }
    lab.site.ok("remuda rm back; remuda ring sweep --wait; ! remuda put $(cat address) back");
}

#[test]
fn forgetting_the_input_of_a_failed_job_says_how_to_save_its_checkpoint() {
    let lab = Lab::start(1, Equipment::default());
    lab.site.prints(
        "submit --name prepare -- echo 1
         submit --name md --checkpoint 0 --input p=job:prepare -- sh -c 'cat restart && exit; echo on >restart; remuda checkpoint; exit 1' || true
         $(remuda forget prepare 2>&1 | grep -o 'remuda undo .*') >&2
         remuda retry md --failed --wait >&2; remuda logs md --stdout; remuda forget prepare 2>&1 | grep -c 'a retry of' || true",
        "on\n0\n",
    );
}
