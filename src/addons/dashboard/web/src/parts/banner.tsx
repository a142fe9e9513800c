/** What happens to the connection, said while it happens. */

import { useEffect, useRef, useState } from 'preact/hooks';
import { loss } from '../api/link';
import { masters } from '../api/masters';
import { answering } from '../api/request';
import { user } from '../api/session';
import { leaderOf, origin } from '../model/masters';
import { span } from '../model/time';
import { now } from '../state';

const NEWS = 15_000;

/** The name of the master that answers, from `address life`. */
export function answeringName(): string {
  const host = answering.value.split(' ')[0]!.replace(/:\d+$/, '');
  const named = masters.value?.members.find((master) => master.address.replace(/:\d+$/, '') === host);
  return named?.name ?? host;
}

export function Banner() {
  return <>{loss.value && <Lost />}<News /></>;
}

function Lost() {
  const known = masters.value;
  const virtual = known?.virtualAddress;
  const [address = ''] = answering.value.split(' ');
  const others = (known?.members ?? []).filter((master) => !master.error && master.name !== answeringName());
  const since = loss.value?.since ?? now.value;
  return (
    <div class="banner" role="alert">
      <strong>{answeringName() || 'The master'} {loss.value?.why}</strong>
      <p>
        {user.value && loss.value ? `Last updated at ${new Date(loss.value.updatedAt).toLocaleTimeString()}. ` : ''}
        Reconnecting automatically (disconnected for {span(now.value - since)}).
      </p>
      {others.length > 0 && (
        <p>
          You can also connect to{' '}
          {virtual && location.host !== virtual && <><a href={`https://${virtual}/${location.hash}`}>the current leader</a>, </>}
          {others.map((master, at) => <>{at > 0 && ', '}<a href={`${origin(master, address)}/${location.hash}`}>{master.name}</a></>)}.
          {' '}Your browser may show a certificate warning, and you must sign in again.
        </p>
      )}
    </div>
  );
}

/** Another master answers, or leads: said for a while. */
function News() {
  const [news, setNews] = useState('');
  const before = useRef({ answers: '', leads: '' });
  // Before the masters are known it has no name but its address.
  const answers = masters.value ? answeringName() : '';
  const leader = masters.value && leaderOf(masters.value)?.name;
  useEffect(() => {
    const last = before.current;
    const said = [];
    if (leader && last.leads && leader !== last.leads) said.push(`${leader} is now the leader: ${masters.value?.leaderChange?.why ?? `${last.leads} lost leadership`}.`);
    if (last.answers && answers && answers !== last.answers) said.push(`Now connected to ${answers} instead of ${last.answers}.`);
    before.current = { answers: answers || last.answers, leads: leader || last.leads };
    if (!said.length) return;
    setNews(said.join(' '));
    setTimeout(() => setNews(''), NEWS);
  }, [answers, leader]);
  return <div role="status" class={news ? 'banner calm' : 'silent'}>{news}</div>;
}
