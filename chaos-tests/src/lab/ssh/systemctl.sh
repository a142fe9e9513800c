#!/bin/sh
# The part of systemctl that manages one service with `Restart=always` and `KillMode=process`.
# While /var/lib/broken exists, the service's process exits at once.
set -eu
unit=/etc/systemd/system/raftsman.service
loaded=/run/systemd/raftsman.service
state=/run/systemd/raftsman
enabled=/etc/systemd/system/raftsman.enabled

stop() {
  rm -f $state.wanted
  # The supervisor holds the lock.
  until flock -n $state.lock true; do
    if [ -e $state.pid ] && [ ! -e $state.stopping ]; then
      : >$state.stopping
      kill "$(cat $state.pid)" 2>/dev/null || true
    fi
    sleep 0.02
  done
  rm -f $state.stopping
}

case "$*" in
supervise)
  exec 9>$state.lock
  flock 9
  variables=$(cat $unit.d/*.conf 2>/dev/null | sed -n 's/^EnvironmentFile=//p')
  # shellcheck disable=SC1090 # A drop-in names the file.
  [ -z "$variables" ] || { set -a; . "$variables"; set +a; }
  while [ -e $state.wanted ]; do
    if [ ! -e /var/lib/broken ]; then
      sh -c "echo \$\$ >$state.pid; SYSTEMD_EXEC_PID=\$\$ exec $(sed -n 's/^ExecStart=//p' $loaded)" 9>&- || true
      rm -f $state.pid
    else
      echo "this machine is broken"
    fi
    [ ! -e $state.wanted ] || sleep 0.2
  done
  ;;
"restart raftsman")
  [ -f $loaded ] || { echo "Unit raftsman.service not found." >&2; exit 5; }
  stop
  : >$state.wanted
  (umask 022; cd /; setsid "$0" supervise </dev/null >>/var/log/raftsman.log 2>&1 &)
  until [ -s $state.pid ] || [ -e /var/lib/broken ]; do sleep 0.02; done
  ;;
"stop raftsman") stop ;;
daemon-reload) if [ -f $unit ]; then cp $unit $loaded; else rm -f $loaded; fi ;;
"cat raftsman") cat $unit ;;
"is-enabled raftsman") test -e $enabled ;;
"reenable --quiet raftsman") test -f $unit && : >$enabled ;;
disable*--now*raftsman*) rm -f $enabled; stop ;;
"show --property MainPID --value raftsman") cat $state.pid 2>/dev/null || echo 0 ;;
"show --property=ExecStart,MainPID raftsman.service")
  echo "MainPID=$(cat $state.pid 2>/dev/null || echo 0)"
  sed -n 's/^ExecStart=\(.*\)/ExecStart={ path= ; argv[]=\1 ; }/p' $loaded
  ;;
"show --property ActiveState --value raftsman")
  if [ -e $state.pid ]; then echo active; elif [ -e $state.wanted ]; then echo activating; else echo inactive; fi
  ;;
*) echo "systemctl $*: not emulated" >&2; exit 1 ;;
esac
