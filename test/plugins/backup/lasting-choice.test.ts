// A hundred foundings of real clusters take minutes, so this test asks the decision itself.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { decide } from '../../../plugins/backup/history/decide.ts'
import type { Backup } from '../../../plugins/backup/history/questions.ts'
import { inheritedBy } from '../../../plugins/backup/history/deletable.ts'
import { MAX_LISTED } from '../../../plugins/backup/history/lineage.ts'

const backupOf = (cluster: string, ms: number): Backup => ({
  name: cluster,
  cluster,
  clusterName: 'app',
  createdMs: ms + 1,
  revision: ms,
  clusterTime: 5,
  ancestry: { beganMs: ms, isUnasked: true, branches: [], passedOver: [] },
})

test('a choice holds after the chosen cluster has dropped out of all lists', () => {
  const rest = {
    damaged: [],
    unreadable: [],
    marks: [],
    records: [],
    choices: [{ chosen: 'A', givenUp: ['B'] }],
  }
  const question = { role: 'founder', clusterName: 'app', written: [], verified: new Map() } as const
  let backups = [backupOf('B', 20), backupOf('A', 10)]
  for (let life = 1; life < MAX_LISTED + 10; life++) {
    const answer = decide({ ...rest, backups }, question)
    assert.ok(answer.action === 'restore', `founding ${life}`)
    assert.equal(answer.backup, backups.at(-1))
    const next = {
      ...backupOf(`C${life}`, 100 * life),
      formerClusters: answer.formerClusters.slice(0, MAX_LISTED),
      ancestry: { ...answer.ancestry, restoredMs: 100 * life },
    }
    const deleted = inheritedBy(next, { ...rest, backups })
    backups = [...backups.filter(({ name }) => !deleted.has(name)), next]
  }
  assert.equal(backups[0]!.cluster, 'B')
})
