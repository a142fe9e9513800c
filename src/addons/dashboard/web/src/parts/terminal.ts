/** The terminal itself, which is most of this page's size: fetched when the first one is opened. */

import { FitAddon } from '@xterm/addon-fit';
import { Terminal } from '@xterm/xterm';
import '@xterm/xterm/css/xterm.css';
import type { Session } from '../api/exec';
import { withStylesheets } from './terminal_styles';

/** Opens one in a box; `begin` gives what it talks to. */
export function open(box: HTMLElement, begin: (terminal: Terminal) => Session): () => void {
  const style = getComputedStyle(box);
  const terminal = new Terminal({
    fontFamily: style.fontFamily,
    fontSize: 14,
    cursorBlink: !matchMedia('(prefers-reduced-motion: reduce)').matches,
    theme: { background: style.backgroundColor, foreground: style.color, cursor: style.color },
  });
  const fit = new FitAddon();
  terminal.loadAddon(fit);
  withStylesheets(() => terminal.open(box));
  fit.fit();
  const session = begin(terminal);
  terminal.onData(session.type);
  terminal.onResize(({ cols, rows }) => session.resize(cols, rows));
  const seen = new ResizeObserver(() => fit.fit());
  seen.observe(box);
  terminal.focus();
  return () => {
    seen.disconnect();
    session.close();
    terminal.dispose();
  };
}
