import { afterEach, beforeEach, expect, test, vi } from 'vitest';
import { openShell } from './shell';

const [STDOUT, STATUS] = [1, 3];

class FakeSocket {
  static readonly OPEN = 1;
  static all: FakeSocket[] = [];

  readyState = 0;
  input = '';
  onopen?: () => void;
  onmessage?: (event: { data: ArrayBuffer }) => void;
  onclose?: () => Promise<void>;

  constructor(readonly url: string) {
    FakeSocket.all.push(this);
  }

  send(message: Uint8Array): void {
    this.input += new TextDecoder().decode(message.subarray(1));
  }

  close(): void {
    this.readyState = 3;
    void this.onclose?.();
  }

  open(): void {
    if (this.readyState) return;
    this.readyState = FakeSocket.OPEN;
    this.onopen?.();
  }

  receive(channel: number, text: string): void {
    if (this.readyState === FakeSocket.OPEN) this.onmessage?.({ data: Uint8Array.of(channel, ...new TextEncoder().encode(text)).buffer });
  }
}

beforeEach(() => {
  FakeSocket.all = [];
  vi.stubGlobal('WebSocket', FakeSocket);
  vi.stubGlobal('location', { origin: 'https://master' });
});
afterEach(() => void vi.unstubAllGlobals());

function start() {
  const heard = { opened: vi.fn(), output: vi.fn(), ended: vi.fn() };
  const session = openShell('/pod', 'main', heard);
  return { heard, session, shell: FakeSocket.all[0]! };
}

/** Lets the watchdogs connect, and returns the PID and the order of each. */
function watchdogs(): [string | undefined, string][] {
  return FakeSocket.all.slice(1).map((socket) => {
    socket.open();
    return [new URL(socket.url).searchParams.getAll('command').at(-1), socket.input];
  });
}

test('leaving hangs up the shell, however early', () => {
  for (let leftAt = 0; leftAt <= 4; leftAt++) {
    FakeSocket.all = [];
    const { session, shell } = start();
    const events = [() => shell.open(), () => shell.receive(STDOUT, '\x1b]7770;4'), () => shell.receive(STDOUT, '2\x07# '), watchdogs];

    for (const event of events.toSpliced(leftAt, 0, () => session.close())) event();

    expect(watchdogs(), `left before event ${leftAt}`).toEqual([['42', 'hang up\n']]);
    expect(shell.readyState).not.toBe(FakeSocket.OPEN);
  }
});

test('a terminal that was left gets no more calls', () => {
  const { heard, session, shell } = start();

  session.close();
  shell.open();
  shell.receive(STDOUT, '\x1b]7770;42\x07# ');

  for (const callback of Object.values(heard)) expect(callback).not.toHaveBeenCalled();
});

test('no signal goes to the PID of a shell that has exited, or to one that a program prints', () => {
  const { session, shell } = start();

  shell.open();
  shell.receive(STDOUT, '\x1b]7770;42\x07# ');
  shell.receive(STDOUT, '\x1b]7770;1\x07');
  shell.receive(STATUS, '{"status": "Success"}');
  shell.close();
  session.close();

  expect(watchdogs()).toEqual([['42', 'exited\n']]);
});
