/** One of a pod's containers. */

import type { ContainerState } from '../model/pod';

interface Props {
  all: ContainerState[];
  value: string;
  choose: (name: string) => void;
}

export function ContainerChoice({ all, value, choose }: Props) {
  return (
    <label>
      Container{' '}
      <select value={value} onChange={(event) => choose(event.currentTarget.value)}>
        {all.map((one) => <option key={one.name} value={one.name}>{one.name}</option>)}
      </select>
    </label>
  );
}
