/** The frame of all pages, for whoever has signed in. */

import { useEffect, useErrorBoundary, useRef, useState } from 'preact/hooks';
import { discover, kindNamed, kinds } from '../api/kinds';
import { loss, recovered } from '../api/link';
import { closeAll } from '../api/live';
import { followMasters } from '../api/masters';
import { recognise, user } from '../api/session';
import { words } from '../api/status';
import { WORKS } from '../model/federation';
import { Banner } from '../parts/banner';
import { Header } from '../parts/header';
import { Menu } from '../parts/menu';
import { route } from '../state';
import { FederationPage } from './federation';
import { KindsPage } from './kinds';
import { ListPage } from './list';
import { LogsPage } from './logs';
import { NewPage } from './new';
import { ObjectPage } from './object';
import { Overview } from './overview';
import { SignIn } from './sign_in';
import { VolumesPage } from './volumes';

/** Who asks is found out as soon as the master can tell. */
async function begin(): Promise<void> {
  for (;;) {
    try {
      return await recognise();
    } catch {
      await recovered();
    }
  }
}

export function Page() {
  useEffect(() => void begin(), []);
  if (user.value === undefined) return <><Banner /><p class="waiting">Authenticating…</p></>;
  return user.value === null ? <SignIn /> : <SignedIn />;
}

function SignedIn() {
  const main = useRef<HTMLElement>(null);
  const { page, namespace, name } = route.value;
  useEffect(() => {
    const session = new AbortController();
    void followMasters(session.signal);
    const look = (): Promise<void> => discover().catch(() => (session.signal.aborted ? undefined : recovered().then(look)));
    void look();

    return () => {
      session.abort();
      closeAll();
    };
  }, []);
  const place = [page, namespace, name].join('/');
  const first = useRef(place);
  useEffect(() => {
    // Who reads by ear or keyboard goes on where the page has changed.
    if (first.current !== place) {
      main.current?.focus({ preventScroll: true });
      scrollTo(0, 0);
    }
    first.current = place;
    document.title = [name || page, 'raftsman'].join(' · ');
  }, [place]);
  return (
    <>
      <a class="skip" href="#main" onClick={(event) => { event.preventDefault(); main.current?.focus(); }}>Skip to content</a>
      <Header />
      <Menu />
      <main id="main" class={loss.value ? 'stale' : undefined} tabIndex={-1} ref={main}>
        <Banner />
        <Contained key={place}><Shown /></Contained>
      </main>
    </>
  );
}

function Shown() {
  const { page, name } = route.value;
  useEffect(() => {
    // A link may name a kind that was defined after the page loaded. If this fails, the page says that it has no such kind.
    if (page.includes('.') && kinds.value.length && !kindNamed(page)) discover().catch(() => undefined);
  }, [page]);
  if (page === 'overview') return <Overview />;
  if (page === 'kinds') return <KindsPage />;
  if (page === 'logs') return <LogsPage />;
  if (page === 'volumes') return <VolumesPage />;
  if (page === 'new') return <NewPage />;
  if (page === 'federation' && kinds.value.length) {
    const works = kindNamed(WORKS);
    return works ? <FederationPage works={works} /> : <p class="empty">This cluster is not in a federation.</p>;
  }
  const kind = kindNamed(page);
  if (!kind) {
    return kinds.value.length ? <p class="empty">The server doesn’t have a resource type “{page}”, or you don’t have permission to view it.</p> : <p class="waiting">Loading…</p>;
  }
  return name ? <ObjectPage kind={kind} /> : <ListPage kind={kind} />;
}

/** What fails in one page leaves the others alone. */
function Contained({ children }: { children: preact.ComponentChildren }) {
  const [error, again] = useErrorBoundary();
  const [, redraw] = useState(0);
  if (!error) return <>{children}</>;
  return (
    <div class="refused" role="alert">
      <h1>Failed to display this page</h1>
      <p>{words(error)}</p>
      <button type="button" onClick={() => { again(); redraw((times) => times + 1); }}>Retry</button>
    </div>
  );
}
