# Plays a container's process, hooks and probes, and appends what happens to /out/journal as lines of "CONTAINER EVENT".
#
#   pod_actor.sh CONTAINER main ON_SIGNAL RUN...   ON_SIGNAL: an exit code, or "ignore". A RUN for each attempt: an exit code,
#                                                  "oom" or "wait". Later attempts wait.
#   pod_actor.sh CONTAINER postStart|preStop CODE  CODE is the exit code of the first call. Later calls succeed.
#   pod_actor.sh CONTAINER startup|liveness|readiness
#
# The pauses give an event that is wrongly concurrent the time to come first.
# shellcheck shell=dash

container=$1

record() { echo "$container $*" >>/out/journal; }
count() { grep -c "^$container $1" /out/journal; }

finish() {
  case ${MESSAGE:-} in
  file) echo "written to the file" >"$MESSAGE_PATH" ;;
  long-file) seq 2000 >"$MESSAGE_PATH" ;;
  log) printf 'first line\nno newline' ;;
  many-lines) seq 200 ;;
  long-lines) seq 2000 | xargs -n 100 ;;
  esac

  record "exit $1"
  exit "$1"
}

on_signal() {
  record "signal $1"
  if [ "$2" != ignore ]; then
    sleep 1
    finish "$2"
  fi
}

main() {
  local reaction=$1 run signal
  for signal in TERM USR1; do
    # shellcheck disable=SC2064 # Each trap has its own signal.
    trap "on_signal $signal $reaction" $signal
  done

  record start
  run=$(printf '%s\n' "$@" | sed -n "$(($(count start$) + 1))p")

  case ${run:-wait} in
  wait) ;;
  oom) exec dd if=/dev/zero of=/dev/null bs=256M count=1 ;;
  *) sleep 1; finish "$run" ;;
  esac

  if [ -n "${HTTP_PORT:-}" ]; then nc -ll -p "$HTTP_PORT" -e sh "$0" "$container" respond & fi
  record waits
  while true; do sleep 3600 & wait $!; done
}

hook() {
  record "$1 begins"
  until [ "$(count waits)" -ge "$(count "$1 begins")" ]; do sleep 0.2; done

  sleep 1
  record "$1 ends"
  [ "$(count "$1 ends")" -gt 1 ] || exit "$2"
}

# Records each distinct HTTP request once. A TLS handshake gets a plain response.
respond() {
  local request line length=0
  if [ "$(dd bs=1 count=1 2>/dev/null)" != G ]; then
    printf 'HTTP/1.1 400 Bad Request\r\n\r\n'
    exec cat >/dev/null
  fi

  request=G$(while read -r line && [ ${#line} -gt 1 ]; do echo "$line"; done | tr -d '\r' | paste -s -d '|')
  grep -qF "$container request $request" /out/journal || record "request $request"

  case $request in */broken-body*) length=1 ;; esac
  printf 'HTTP/1.1 200 OK\r\nContent-Length: %s\r\nConnection: close\r\n\r\n' $length
}

has_started() { [ "$(count 'startup succeeds')" -ge "$(count start$)" ]; }

case $2 in
main) shift 2; main "$@" ;;
postStart | preStop) hook "$2" "$3" ;;
respond) respond ;;
startup)
  [ "$(count waits)" -ge 1 ] && [ "$(count waits)" -eq "$(count start$)" ] || exit 1
  sleep 1
  has_started || record "startup succeeds"
  ;;
liveness)
  if [ -n "${HAS_STARTUP_PROBE:-}" ] && ! has_started; then record "is probed before its startup"; fi
  if rm "/out/$container.unhealthy"; then
    record "liveness fails"
    exit 1
  fi
  ;;
readiness) [ ! -e "/out/$container.unready" ] ;;
esac
