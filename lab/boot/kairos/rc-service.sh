#!/bin/sh
# A minimal fake of OpenRC. `rc-service NAME start` reads the settings and the script, runs start_pre, and
# starts the command again whenever it ends, until `rc-service NAME stop`. `status` and `--exists` answer by exit codes.
set -e
case $1 in
--exists) exec test -e "/etc/init.d/$2" ;;
--ifexists) shift ;;
esac
running=/run/openrc/$1.pid
case $2 in
status)
  [ -e "$running" ] || exit 3
  exit 0
  ;;
stop)
  [ -e "$running" ] || exit 0
  # Stop the loop first. It is the process group leader.
  group=-$(cat "$running")
  kill -TERM "$group" 2>/dev/null || true
  while kill -0 "$group" 2>/dev/null; do sleep 1; done
  rm "$running"
  exit 0
  ;;
esac
ewarn() { echo "$@"; }
checkpath() { mkdir -p -m "$3" "$4"; }
[ ! -e "/etc/conf.d/$1" ] || . "/etc/conf.d/$1"
. "/etc/init.d/$1"
! type start_pre >/dev/null || start_pre
export command command_args output_log respawn_delay
setsid sh -c 'while :; do eval "$command $command_args"; sleep "$respawn_delay"; done' >>"$output_log" 2>&1 </dev/null &
mkdir -p /run/openrc
echo $! >"$running"
