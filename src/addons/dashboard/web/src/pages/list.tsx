/** All objects of a kind. */

import { useEffect, useRef, useState } from 'preact/hooks';
import { type Kind, idOf } from '../model/kind';
import { titleOf } from '../parts/menu';
import { Rows } from '../parts/rows';
import { amend, route, scope } from '../state';

export function ListPage({ kind }: { kind: Kind }) {
  const input = useRef<HTMLInputElement>(null);
  const [count, setCount] = useState('');
  useEffect(() => {
    const find = (event: KeyboardEvent) => {
      const typing = (event.target as HTMLElement).closest('input, textarea, select, [contenteditable]');
      if (event.key !== '/' || typing || event.ctrlKey || event.metaKey) return;
      event.preventDefault();
      input.current?.focus();
    };
    addEventListener('keydown', find);
    return () => removeEventListener('keydown', find);
  }, []);
  const { filter } = route.value;
  const where = scope.value && kind.namespaced ? ` in ${scope.value} namespace` : '';
  return (
    <div class="list">
      <div class="title">
        <h1>{titleOf(idOf(kind)) ?? kind.kind}<small aria-live="polite">{count}</small></h1>
        <label class="filter">
          <span class="hidden">Filter</span>
          <input
            ref={input}
            type="search"
            value={filter}
            placeholder="Filter (press /)"
            onInput={(event) => amend({ filter: event.currentTarget.value })}
            onKeyDown={(event) => event.key === 'Escape' && event.currentTarget.blur()}
          />
        </label>
      </div>
      <Rows
        key={idOf(kind)}
        kind={kind}
        namespace={kind.namespaced ? scope.value : ''}
        filter={filter}
        none={`No resources found${where}.`}
        counted={(shown, all) => setCount(shown === all ? `${all}` : `${shown} of ${all}`)}
      />
    </div>
  );
}
