/** Durable puts in the setups of docs/choosing.md. All take turns in one run, so their figures can be compared. */
import { connect, type Store } from '../../runtime/index.ts'
import { openCluster, startCluster } from '../cluster/index.ts'
import { interleave } from '../measure.ts'
import { type Peer, PeerSubject, storeAsPeer } from '../peers/peer.ts'
import { openNode, startServer } from '../postgres/server.ts'
import { openStore } from '../stores.ts'
import { QUICK_KEYS, strings } from '../subject.ts'
import type { Suite } from '../suite.ts'

const VALUE_BYTES = 100
const KEYS = 16_384

export const setupsSuite: Suite = async ({ plan, quick }, say) => {
  await using stack = new AsyncDisposableStack()
  say('filling the stores')
  const stores: Readonly<Record<string, Store>> = {
    'one process': stack.use(await openStore('fsync')).db,
    'a client by the socket': stack.use(await connect((await startCluster(stack, 1))[0]!.dir)),
    'the leader of three': (await openCluster(stack, 3)).db,
    PostgreSQL: await openNode(stack, await startServer(stack), 'setups'),
  }
  const records = strings(VALUE_BYTES, quick ? QUICK_KEYS : KEYS)
  const subjects: PeerSubject[] = []
  for (const [name, store] of Object.entries(stores)) {
    const peer: Peer = Object.assign(storeAsPeer(store), { name })
    subjects.push(await PeerSubject.fill(peer, records))
  }
  const conditions = { durable: 'fsync', valueBytes: VALUE_BYTES } as const
  const cases = [1, 256].flatMap((callers) =>
    subjects.map((subject) => subject.put({ id: `put, ${callers} callers`, callers, conditions })),
  )
  const measured = await interleave(cases, plan)
  for (const subject of subjects) await subject.verify()
  return { measured, ratios: [] }
}
