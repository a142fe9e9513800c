/** Why a pod is not well, from the pod itself: asked when it is first shown. */

import { useEffect, useState } from 'preact/hooks';
import { json } from '../api/request';
import type { Thing } from '../model/object';
import { explain } from '../model/pod';

export function Why({ pod }: { pod: string }) {
  const [why, setWhy] = useState('');
  useEffect(() => {
    const [namespace = '', name = ''] = pod.split('/').map(encodeURIComponent);
    json<Thing>(`/api/v1/namespaces/${namespace}/pods/${name}`)
      .then((found) => setWhy(explain(found) || 'No reason reported.'))
      // It has gone meanwhile, or the banner says what is wrong.
      .catch(() => setWhy(''));
  }, [pod]);
  return <>{why}</>;
}
