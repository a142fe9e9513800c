/**
 * An interactive shell that ends when the page leaves it.
 *
 * As in Kubernetes, a command with a terminal outlives its connection, because a terminal has no end of input. A command
 * without a terminal does see its input end. So the shell reports its PID, and a second command, the watchdog, sends it
 * SIGHUP. That also works if the browser tab is closed. Sending Ctrl+D instead would reach whatever program is in front.
 */

import { exec, type Heard, type Session } from './exec';

/** The number of the escape sequence (OSC) in which the shell reports its PID. Terminals give it no meaning. */
const PID_SEQUENCE = 7770;
const PID_REPORT = new RegExp(`\x1b\\]${PID_SEQUENCE};([1-9]\\d*)\x07`);
/** In characters. The report is the shell's first output, so this much of it suffices to find it. */
const PREAMBLE_LIMIT = 4096;

/** The best shell that there is. */
const SHELL = ['sh', '-c', `printf '\\033]${PID_SEQUENCE};%s\\007' $$; command -v bash >/dev/null && exec bash || exec sh`];
const WATCHDOG = ['sh', '-c', 'read -r order; [ "$order" = exited ] || kill -HUP "$0"'];

export function openShell(pod: string, container: string, heard: Heard): Session {
  let preamble = '';
  let watchdog: Session | undefined;
  let isWatchdogOpen = false;
  let isLeft = false;
  let order = '';

  const sendOrder = (): void => {
    if (order && isWatchdogOpen) watchdog?.type(`${order}\n`);
  };
  const finish = (firstOrder: 'exited' | 'hang up'): void => {
    if (order) return;
    order = firstOrder;
    sendOrder();
  };

  // Only the first report counts: later output comes from the user's programs.
  const awaitsPid = (): boolean => !watchdog && preamble.length < PREAMBLE_LIMIT;
  const readPid = (bytes: Uint8Array): void => {
    preamble += new TextDecoder().decode(bytes);
    const pid = PID_REPORT.exec(preamble)?.[1];
    if (!pid) return;

    const opened = (): void => {
      isWatchdogOpen = true;
      sendOrder();
    };
    watchdog = exec(pod, { container, command: [...WATCHDOG, pid], tty: false }, { opened, output: () => undefined, ended: () => undefined });
  };

  // The shell may start although the page has left it. Without its PID, nothing could end it.
  const closeIfLeft = (): void => {
    if (isLeft && !awaitsPid()) shell.close();
  };

  const shell = exec(pod, { container, command: SHELL, tty: true }, {
    opened() {
      if (!isLeft) heard.opened();
    },
    output(bytes) {
      if (awaitsPid()) readPid(bytes);
      if (!isLeft) heard.output(bytes);
      closeIfLeft();
    },
    ended(why, hasExited) {
      // Another process may get the PID of a shell that has exited.
      finish(hasExited ? 'exited' : 'hang up');
      if (!isLeft) heard.ended(why, hasExited);
    },
  });

  return {
    ...shell,
    close() {
      isLeft = true;
      finish('hang up');
      closeIfLeft();
    },
  };
}
