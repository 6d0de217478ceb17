/** Which methods a store has, and which of them a program has called. */
import { inspect } from 'node:util'
import type { Store } from '../../../runtime/index.ts'

/** The methods that no program calls, by the reason. `group.*` stands for a whole group. */
export const EXCLUDED: Readonly<Record<string, readonly string[]>> = {
  'they belong to the node, not to its store; kinds.ts uses them': ['close', 'ready'],
  'it needs the plugin auth, whose rules test/system/rights checks on each kind of store': ['canI'],
  'only a node has them': ['on', 'plugin'],
  'they change the members, which only a cluster of Raft nodes can do': [
    'cluster.addMember',
    'cluster.removeMember',
    'cluster.promote',
    'cluster.demote',
    'cluster.transferLeadership',
    'cluster.leave',
  ],
  'operators call them, not applications': ['cluster.retire', 'tokens.*', 'roles.*', 'backup.*', 'audit.*'],
  'only the page of the console calls it': ['console.keys'],
  '`schedule` calls it': ['schedules.renew'],
  '`schedules.run` calls it': ['schedules.runAndWait'],
  '`register` calls it': ['serviceInstances.renew'],
  'they are the steps of `lock`': ['locks.enqueue', 'locks.wait', 'locks.renew', 'locks.release'],
  'they change no key; test/system/contract has them on each kind of store': [
    'publish',
    'subscribe',
    'cache',
    'caches.*',
  ],
  '`publish` and `subscribe` call them, or HTTP and the command line do': ['pubsub.*'],
  'it calls `limits.count`': ['limits.add'],
  '`limit` and `resetLimit` call them': ['limits.take', 'limits.reset'],
}

const isGroup = (member: unknown): member is object =>
  typeof member === 'object' && member !== null && !(member instanceof Promise)

/** With those of all built-in plugins, on or off: `put`, `locks.list`. */
export function methodsOf(db: Store): string[] {
  const names = new Set<string>()
  for (let one: object = db; one !== Object.prototype; one = Object.getPrototypeOf(one) as object) {
    for (const name of Object.getOwnPropertyNames(one)) {
      const member: unknown = Reflect.get(db, name)
      if (typeof member === 'function' && name !== 'constructor') names.add(name)
      if (name === 'constructor' || (!isGroup(member) && typeof member !== 'function')) continue
      for (const own of Object.keys(member)) names.add(`${name}.${own}`)
    }
  }
  return [...names].sort()
}

export interface Made {
  readonly method: string
  readonly given: readonly unknown[]
}

export const textOf = ({ method, given }: Made): string =>
  `${method}(${given.map((one) => inspect(one, { depth: 5, maxStringLength: 40, breakLength: Infinity, compact: true })).join(', ')})`

/** A store that reports each call before it makes it. */
export function reporting<T extends object>(target: T, report: (made: Made) => void, group = ''): T {
  return new Proxy(target, {
    get(_, name) {
      const member: unknown = Reflect.get(target, name)
      const method = group + String(name)
      if (isGroup(member)) return reporting(member, report, `${method}.`)
      if (typeof member !== 'function') return member
      return new Proxy(reporting(member, report, `${method}.`), {
        apply(__, ___, given: unknown[]) {
          report({ method, given })
          const result: unknown = Reflect.apply(member, target, given)
          return method === 'with' ? reporting(result as object, report) : result
        },
      })
    },
  })
}
