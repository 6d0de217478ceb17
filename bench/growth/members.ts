/** Growth by members: puts at the leader, which runs in this process. Each other member has a process. */
import { openCluster } from '../cluster/index.ts'
import { type Case, interleave } from '../measure.ts'
import { operations, verify } from '../operations.ts'
import { compare } from '../ratios.ts'
import { fill, strings, type Subject } from '../subject.ts'
import type { Suite } from '../suite.ts'

const SIZES = [1, 3, 5] as const
const CALLERS = [1, 256]

const idOf = (members: number, callers: number): string =>
  `${members} members: put 100 B, ${callers} callers, fsync`

export const growthByMembers: Suite = async ({ plan, quick }, say) => {
  say(`${SIZES.join(', ')} members`)
  await using stack = new AsyncDisposableStack()
  const records = strings(100, quick ? 1024 : 16_384)
  const subjects: Subject[] = []
  const cases: Case[] = []
  for (const members of SIZES) {
    const cluster = await openCluster(stack, members)
    await fill(cluster.db, records)
    const subject: Subject = { ...records, db: cluster.db, durable: 'fsync' }
    subjects.push(subject)
    for (const callers of CALLERS) {
      const prepare = (): Promise<void> => cluster.become('leader')
      cases.push({ ...operations.put(subject, callers), id: idOf(members, callers), prepare })
    }
  }
  const measured = await interleave(cases, plan)
  for (const subject of subjects) await verify(subject)
  const comparisons = SIZES.slice(1).flatMap((members) =>
    CALLERS.map((callers) => {
      const of = idOf(members, callers)
      return { id: `${of} / one member`, of, against: idOf(1, callers) }
    }),
  )
  return { measured, ratios: compare(measured, comparisons) }
}
