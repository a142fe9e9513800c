import { useEffect } from 'preact/hooks';
import { useRows } from '../api/live';
import { signOut, user } from '../api/session';
import { token } from '../api/request';
import { Brand } from './brand';
import { amend, route, scope, to } from '../state';

export function Header() {
  return (
    <header>
      <a href={to({ page: 'overview' })}><Brand /></a>
      <Scope />
      <span class="who" title={`Signed in as ${user.value?.username}`}>{user.value?.username}</span>
      {token.value && <button type="button" onClick={signOut}>Sign out</button>}
    </header>
  );
}

/** Which namespace is looked at. */
function Scope() {
  const all = useRows('/api/v1/namespaces', {}, true);
  void all.changes.value;
  const names = [...all.rows.keys()].sort();
  const refused = all.state.value === 'refused';
  useEffect(() => {
    // Who may not see them all most often is at home in one.
    const home = /^system:serviceaccount:([^:]+):/.exec(user.value?.username ?? '')?.[1];
    if (refused && home && !scope.value) amend({ scope: home });
  }, [refused, scope.value]);
  // An object is in its own namespace, whatever is chosen.
  const choose = (name: string) => (route.value.name ? (location.hash = to({ page: route.value.page, scope: name })) : amend({ scope: name }));
  if (refused) {
    return (
      <label class="scope">
        <span>Namespace</span>
        <input aria-label="Namespace" value={scope.value} placeholder="All namespaces" onChange={(event) => choose(event.currentTarget.value.trim())} />
      </label>
    );
  }
  return (
    <label class="scope">
      <span>Namespace</span>
      <select aria-label="Namespace" value={scope.value} onChange={(event) => choose(event.currentTarget.value)}>
        <option value="">All namespaces</option>
        {scope.value && !names.includes(scope.value) && <option value={scope.value}>{scope.value}</option>}
        {names.map((name) => <option key={name} value={name}>{name}</option>)}
      </select>
    </label>
  );
}
