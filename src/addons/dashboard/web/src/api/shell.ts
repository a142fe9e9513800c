/**
 * An interactive shell that ends when the page leaves it.
 *
 * As in Kubernetes, a command with a terminal outlives its connection, because a terminal has no end of input. A command
 * without a terminal does see its input end. So the shell reports its PID, and a second command, the watchdog, sends it
 * SIGHUP. That also works if the browser tab is closed. Sending Ctrl+D instead would reach whatever program is in front.
 */

import { exec, type Heard, type Session } from './exec';

/** The number of the escape sequence (OSC) in which the shell reports its PID. Terminals give it no meaning. */
export const PID_SEQUENCE = 7770;

/** The best shell that there is. */
const SHELL = ['sh', '-c', `printf '\\033]${PID_SEQUENCE};%s\\007' $$; command -v bash >/dev/null && exec bash || exec sh`];
const WATCHDOG = ['sh', '-c', 'read -r order; [ "$order" = exited ] || kill -HUP "$0"'];

export interface ShellSession extends Session {
  /** Call with the content of the escape sequence. */
  reportPid(pid: string): void;
}

export function openShell(pod: string, container: string, heard: Heard): ShellSession {
  let watchdog: Session | undefined;
  let isWatchdogOpen = false;
  let order = '';

  const sendOrder = (): void => {
    if (order && isWatchdogOpen) watchdog?.type(`${order}\n`);
  };
  const finish = (firstOrder: 'exited' | 'hang up'): void => {
    if (order) return;
    order = firstOrder;
    sendOrder();
  };

  const shell = exec(pod, { container, command: SHELL, tty: true }, {
    ...heard,
    ended(why, hasExited) {
      // Another process may get the PID of a shell that has exited.
      finish(hasExited ? 'exited' : 'hang up');
      heard.ended(why, hasExited);
    },
  });

  return {
    ...shell,
    reportPid(pid) {
      // Later output comes from the user's programs.
      if (watchdog || !/^[1-9]\d*$/.test(pid)) return;

      const opened = (): void => {
        isWatchdogOpen = true;
        sendOrder();
      };
      watchdog = exec(pod, { container, command: [...WATCHDOG, pid], tty: false }, { opened, output: () => undefined, ended: () => undefined });
    },
    close() {
      finish('hang up');
      shell.close();
    },
  };
}
