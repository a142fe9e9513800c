/** What changes between two texts, line by line. */

export interface Line {
  /** ` ` stays, `-` goes, `+` comes. */
  sign: ' ' | '-' | '+';
  text: string;
}

/** Above so many lines on both sides they are taken for wholly other ones: comparing each with each would take long. */
const MOST = 1500;

export function diff(before: string, after: string): Line[] {
  const [a, b] = [before.split('\n'), after.split('\n')];
  let [from, end] = [0, 0];
  while (from < Math.min(a.length, b.length) && a[from] === b[from]) from++;
  while (end < Math.min(a.length, b.length) - from && a.at(-1 - end) === b.at(-1 - end)) end++;
  const same = (lines: string[]) => lines.map((text): Line => ({ sign: ' ', text }));
  const middle = between(a.slice(from, a.length - end), b.slice(from, b.length - end));
  return [...same(a.slice(0, from)), ...middle, ...same(a.slice(a.length - end))];
}

function between(a: string[], b: string[]): Line[] {
  const gone = a.map((text): Line => ({ sign: '-', text }));
  const come = b.map((text): Line => ({ sign: '+', text }));
  if (!a.length || !b.length || a.length > MOST || b.length > MOST) return [...gone, ...come];
  // How many lines are common from here on.
  const common = Array.from({ length: a.length + 1 }, () => new Uint16Array(b.length + 1));
  for (let i = a.length - 1; i >= 0; i--) {
    for (let j = b.length - 1; j >= 0; j--) {
      common[i]![j] = a[i] === b[j] ? common[i + 1]![j + 1]! + 1 : Math.max(common[i + 1]![j]!, common[i]![j + 1]!);
    }
  }
  const lines: Line[] = [];
  let [i, j] = [0, 0];
  while (i < a.length || j < b.length) {
    if (i < a.length && j < b.length && a[i] === b[j]) {
      lines.push({ sign: ' ', text: a[i++]! });
      j++;
    } else if (j === b.length || (i < a.length && common[i + 1]![j]! >= common[i]![j + 1]!)) lines.push(gone[i++]!);
    else lines.push(come[j++]!);
  }
  return lines;
}

/** The lines that change, each with its neighbours; `null` stands for what is left out. */
export function changed(lines: Line[], around = 2): (Line | null)[] {
  const near = (at: number) => lines.slice(Math.max(0, at - around), at + around + 1).some((line) => line.sign !== ' ');
  const shown: (Line | null)[] = [];
  lines.forEach((line, at) => {
    if (near(at)) shown.push(line);
    else if (shown.length && shown.at(-1)) shown.push(null);
  });
  return shown;
}
