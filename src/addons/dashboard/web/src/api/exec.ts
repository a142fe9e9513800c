/** A command in a container, over a WebSocket with Kubernetes' channels. */

import { request, token } from './request';
import { Refused, words } from './status';

const [STDIN, STDOUT, STDERR, STATUS, RESIZE] = [0, 1, 2, 3, 4];

export interface Session {
  type(text: string): void;
  resize(columns: number, rows: number): void;
  close(): void;
}

export interface Command {
  container: string;
  command: string[];
  tty: boolean;
}

export interface Heard {
  opened(): void;
  output(bytes: Uint8Array): void;
  /** The command has ended, or never began. Without `hasExited`, it may still run. */
  ended(why: string, hasExited: boolean): void;
}

/** A browser gives WebSockets no header: the token is one of the sub-protocols. */
export function protocols(secret: string): string[] {
  const base64 = btoa(secret).replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', '');
  return ['v5.channel.k8s.io', ...(secret ? [`base64url.bearer.authorization.k8s.io.${base64}`] : [])];
}

export function exec(pod: string, { container, command, tty }: Command, heard: Heard): Session {
  const query = new URLSearchParams({ container, stdin: 'true', stdout: 'true', tty: `${tty}` });
  for (const word of command) query.append('command', word);
  const path = `${pod}/exec?${query}`;
  const socket = new WebSocket(`${location.origin.replace(/^http/, 'ws')}${path}`, protocols(token.value));
  socket.binaryType = 'arraybuffer';
  const encoder = new TextEncoder();
  const send = (channel: number, text: string) => {
    if (socket.readyState !== WebSocket.OPEN) return;
    const data = encoder.encode(text);
    const message = new Uint8Array(data.length + 1);
    message[0] = channel;
    message.set(data, 1);
    socket.send(message);
  };
  let [opened, said] = [false, ''];
  socket.onopen = () => {
    opened = true;
    heard.opened();
  };
  socket.onmessage = ({ data }: MessageEvent<ArrayBuffer>) => {
    const bytes = new Uint8Array(data);
    if (bytes[0] === STDOUT || bytes[0] === STDERR) heard.output(bytes.subarray(1));
    if (bytes[0] === STATUS) {
      const status = JSON.parse(new TextDecoder().decode(bytes.subarray(1))) as { status: string; message?: string };
      said = status.status === 'Success' ? 'Session ended.' : (status.message ?? 'Command failed.');
    }
  };
  socket.onclose = async () => heard.ended(said || (opened ? 'Connection lost.' : await refusal(path)), said !== '');
  return {
    type: (text) => send(STDIN!, text),
    resize: (columns, rows) => send(RESIZE!, JSON.stringify({ Width: columns, Height: rows })),
    close: () => socket.close(),
  };
}

/** Why a socket was refused is kept from the page: the same question without a socket is answered in words. */
async function refusal(path: string): Promise<string> {
  try {
    await request(path);
  } catch (error) {
    if (error instanceof Refused && error.code === 403 && !error.isFromMaster) {
      return 'The proxy refused the terminal, as kubectl proxy does by default. Open the dashboard at a master’s address, or use kubectl exec.';
    }
    if (!(error instanceof Refused && error.message.includes('websocket'))) return words(error);
  }
  // The master responds, and would accept a socket. Only for a socket does it connect to the node.
  return 'Failed to open the terminal, although the master responds. The pod’s node may be unreachable, or a proxy may block WebSockets.';
}
