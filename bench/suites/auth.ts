/**
 * The cost of a token per call: gets and puts through a store that has one, with a token given at each call, and
 * without the plugin `auth`. The nodes are in memory, so that nothing hides the cost; puts are measured on a disk as
 * well.
 */
import type { Concord, Config } from '../../runtime/index.ts'
import { interleave } from '../measure.ts'
import { operations } from '../operations.ts'
import { compare } from '../ratios.ts'
import type { Durable } from '../stores.ts'
import { openSubject, type Subject, strings } from '../subject.ts'
import { merge, type Suite, type SuiteResult } from '../suite.ts'

const CALLERS = 256
/** The calls that fill the store need no token. */
const ON: Config = { plugins: { auth: { embedded: 'trusted' } } }

export const authSuite: Suite = async ({ plan, quick }, say) => {
  // To detect a difference of a tenth, this needs more rounds than other suites.
  const patient = { ...plan, rounds: quick ? plan.rounds : plan.rounds * 2 }
  const results: SuiteResult[] = []
  for (const [operation, durable] of [
    ['get', 'memory'],
    ['put', 'memory'],
    ['put', 'fsync'],
  ] as const) {
    say(`${operation}, ${CALLERS} callers, ${durable}`)
    await using stack = new AsyncDisposableStack()
    const subjects = await subjectsOf(stack, durable)
    const cases = [...subjects.values()].map((subject) => operations[operation](subject, CALLERS))
    const measured = await interleave(cases, patient)
    const against = cases[0]!.id
    const name = durable === 'fsync' ? `durable ${operation}` : operation
    const ratios = compare(
      measured,
      cases.slice(1).flatMap(({ id: of }, at) => {
        const id = `${name}: ${[...subjects.keys()][at + 1]} / auth off`
        return [
          { id, of, against },
          { id: `${id}, CPU`, of, against, by: 'cpu' as const },
        ]
      }),
    )
    results.push({ measured, ratios })
  }
  return merge(results)
}

async function subjectsOf(stack: AsyncDisposableStack, durable: Durable): Promise<Map<string, Subject>> {
  const records = strings(100)
  const without = await openSubject(stack, durable, { ...records, kind: 'auth off' })
  const on = await openSubject(stack, durable, records, ON)
  const auth = on.db.plugin('auth')
  await auth.createRole('app', [{ prefix: 'app/', permissions: ['read', 'write'] }])
  const { token } = await auth.createToken({ name: 'app', roles: ['app', 'editor'] })
  const { token: brief } = await auth.createToken({ name: 'brief', roles: ['app', 'editor'], ttl: 24 * 3600 })
  const named = (kind: string, db: object): readonly [string, Subject] => [
    kind,
    { ...on, kind, db: db as Concord },
  ]
  return new Map([
    ['auth off', without],
    named('a token', on.db.with({ token })),
    named('a token that expires', on.db.with({ token: brief })),
    named('a token with each call', {
      get: (key: string) => on.db.get(key, { token }),
      put: (key: string, value: string) => on.db.put(key, value, { token }),
    }),
  ])
}
