/** A check runs one verb, and asserts its effect. verbs.slow.test.ts gives it a project, and compares the keys afterwards. */
import type { Concord, Config } from '../../../runtime/index.ts'
import type { Project } from './project.ts'

export interface Check {
  readonly verb: string
  readonly effect: string
  /** The state of the project's node while the verb runs. `own`: it is stopped, and the check starts and examines other nodes. */
  readonly node: 'running' | 'stopped' | 'own'
  readonly plugins: Config['plugins']
  /** Adds the data of plugins to the keys. It runs once, and each check of the family gets a copy of the result. */
  readonly prepare: ((db: Concord) => Promise<void>) | undefined
  readonly body: (project: Project) => Promise<void>
}

type AddCheck = (verb: string, effect: string, body: Check['body']) => void

interface Family {
  readonly checks: readonly Check[]
  readonly withNode: AddCheck
  readonly withoutNode: AddCheck
  /** With a node, and again without one. */
  readonly bothWays: AddCheck
  readonly withOwnNodes: AddCheck
}

/** Collects the checks of a file, whose projects have these plugins. */
export function family(plugins: Config['plugins'] = {}, prepare?: Check['prepare']): Family {
  const checks: Check[] = []
  const adding =
    (...states: Check['node'][]): AddCheck =>
    (verb, effect, body) => {
      for (const node of states) checks.push({ verb, effect, node, plugins, prepare, body })
    }
  return {
    checks,
    withNode: adding('running'),
    withoutNode: adding('stopped'),
    bothWays: adding('running', 'stopped'),
    withOwnNodes: adding('own'),
  }
}
