# Prints the facts about a host that `remuda up` needs, and changes nothing. The caller sets the
# variables folder (empty for a new host), data, name, network, python and python_path.
say() { printf '\n@remuda %s %s\n' "$1" "$2"; }
if [ -z "$folder" ]; then
  [ "$(id -u)" = 0 ] && usual=/var/lib || usual=${XDG_STATE_HOME:-$HOME/.local/state}
  folder=${data:-$usual/remuda}/cluster-$name
fi
case $folder in /*) ;; *) folder=$HOME/${folder#\~/} ;; esac
nearest() { if [ -d "$1" ]; then echo "$1"; else nearest "$(dirname "$1")"; fi; }
mount_of() { df -P "$(nearest "$1")" | sed -n '$s/^[^%]*% *//p'; }
existing=$(nearest "$folder")

say system "$(uname -s -m)"
say folder "$folder"
say existing "$existing"
say user "$(id -u)"
say identity "$(cat /proc/sys/kernel/random/boot_id) $(readlink /proc/self/ns/net)"
say disk "$(stat -f -c %T "$existing")"
say free_kib "$(df -P -k "$existing" | awk 'END { print $4 }')"
say mounts "$({ mount_of "$folder/master"; mount_of "$folder/storage"; } | uniq | tr '\n' ' ')"
for tier in master storage; do
  [ -e "$folder/$tier/identity" ] && say $tier yes
done
for link in "$folder"/disk-*; do
  [ -L "$link" ] && say "${link##*/}" "$(dirname "$(readlink "$link")")"
done
[ -w "$existing" ] && say writable yes
if [ -f "$folder/cluster" ]; then
  say cluster "$(cat "$folder/cluster")"
elif [ -n "$(ls -A "$folder" 2>/dev/null)" ]; then
  say cluster unknown
fi
[ -x "$folder/remuda" ] && [ ! -e "$folder/remuda.new" ] && say digest "$(cat "$folder/digest" 2>/dev/null)"
if [ -n "$network" ]; then
  say address "$(PATH=$PATH:/usr/sbin:/sbin ip -o address show to "$network" | awk -F '[ /]+' '{ print $4; exit }')"
else
  say address "$(echo "$SSH_CONNECTION" | awk '{ print $3 }')"
fi
logind() { timeout 5 busctl get-property org.freedesktop.login1 /org/freedesktop/login1 org.freedesktop.login1.Manager "$1" 2>/dev/null; }
if [ -n "$XDG_SESSION_ID" ] && [ "$(id -u)" != 0 ] && [ ! -e "/var/lib/systemd/linger/$(id -un)" ]; then
  case $(logind KillExcludeUsers)/$(logind KillOnlyUsers)/$(logind KillUserProcesses) in
    *\""$(id -un)"\"*/*/*) ;;
    *\""$(id -un)"\"* | */"as 0/b true") say logout kills ;;
  esac
fi
for program in "$python_path" "python$python"; do
  [ "$("$program" -c 'import sys; print("%d.%d" % sys.version_info[:2])' 2>/dev/null)" = "$python" ] && say python yes
done
