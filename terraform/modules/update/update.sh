# Runs each machine's script there, one after the other. main.tf sets the variables.
set -eu

i=0
while [ "$i" -lt "$MACHINES" ]; do
  login=$(printenv "LOGIN_$i")
  echo "updating $login"
  # A new machine takes a while until it lets anybody in, and until cloud-init is done.
  tries=0
  until eval "$SSH" '"$login"' "'cloud-init status --wait >/dev/null 2>&1; true'" </dev/null; do
    tries=$((tries + 1))
    if [ "$tries" -ge 30 ]; then
      echo "can't log in to $login: it and the machines after it are unchanged" >&2
      exit 1
    fi
    sleep 5
  done
  # The script is read whole before it runs, so that no command of it reads the rest.
  as_root='script=$(cat); [ "$(id -u)" = 0 ] && exec sh -c "$script"; exec sudo -n sh -c "$script"'
  printenv "SCRIPT_$i" | eval "$SSH" '"$login" "$as_root"'
  i=$((i + 1))
done
