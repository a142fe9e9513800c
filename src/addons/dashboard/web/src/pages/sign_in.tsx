import { useEffect, useRef, useState } from 'preact/hooks';
import { hasExpired, signIn } from '../api/session';
import { words } from '../api/status';
import { Brand } from '../parts/brand';

const COMMANDS = `kubectl -n kube-system create serviceaccount me
kubectl create clusterrolebinding me --clusterrole=view --serviceaccount=kube-system:me
kubectl -n kube-system create token me`;

export function SignIn() {
  const [token, setToken] = useState('');
  const [state, setState] = useState<{ busy?: boolean; why?: string }>({});
  // The `autofocus` attribute works only once per page load, and the form returns when a session expires.
  const field = useRef<HTMLInputElement>(null);
  useEffect(() => field.current?.focus(), []);
  const submit = async (event: Event) => {
    event.preventDefault();
    setState({ busy: true });
    await signIn(token).catch((error: unknown) => setState({ why: words(error) }));
  };
  return (
    <main class="sign-in">
      <Brand />
      <form onSubmit={submit}>
        {hasExpired.value && <p class="banner" role="alert">Your session has expired or was revoked. Sign in as the same user to continue with any unsaved changes.</p>}
        <label for="token">Bearer token</label>
        <input
          id="token"
          type="password"
          autocomplete="off"
          spellcheck={false}
          required
          ref={field}
          value={token}
          aria-invalid={!!state.why}
          aria-describedby="token-why token-kept"
          onInput={(event) => setToken(event.currentTarget.value)}
        />
        <p id="token-why" class="bad" role="alert">{state.why}</p>
        <button class="main" disabled={state.busy || !token.trim()}>{state.busy ? 'Signing in…' : 'Sign in'}</button>
        <p id="token-kept" class="quiet">The token is stored in this tab only, until you close it. Its RBAC permissions determine what you can view and edit.</p>
      </form>
      <details>
        <summary>How to create a token</summary>
        <p>Create a service account and bind a ClusterRole to it. <code>view</code> is read-only; <code>edit</code> and <code>cluster-admin</code> also allow changes.</p>
        <pre>{COMMANDS}</pre>
      </details>
      <details>
        <summary>Sign in without a token</summary>
        <p>Run <code>kubectl proxy</code> and open <code>http://127.0.0.1:8001/</code> on the same machine to use the credentials in your kubeconfig. Alternatively, import its client certificate into the browser and reload this page.</p>
      </details>
    </main>
  );
}
