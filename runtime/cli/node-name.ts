/**
 * Tells a config file that several nodes share which node is meant. A user who gives `--data` need not set
 * `CONCORD_NODE_ID`, because the data directory stores the name of its node.
 *
 * The stored name is only a fallback, because a node must not start on the data of another. The first of these wins:
 * 1. `CONCORD_NODE_ID`, from the shell or from an env file that the config loads;
 * 2. `node.id` in the config;
 * 3. the stored name, if the config cannot do without a name or has loaded an env file;
 * 4. the default name.
 *
 * A config can be a script, so only running it shows which of these apply. But the script may itself read the variable,
 * for example to choose an address. So it gets a trial run, during which the variable reads as the stored name.
 */
import { readFile } from 'node:fs/promises'
import { resolve } from 'node:path'
import type { Environment, ResolvedConfig } from '../config/index.ts'
import { decodeIdentity } from '../storage/file/identity.ts'
import { identityPath } from '../storage/file/layout.ts'
import { shell } from './dotenv.ts'
import { lacksName } from './failure.ts'

const NODE_ID = 'CONCORD_NODE_ID'

/** Loads the config. `overrides` replace environment variables for the loader, and a value of undefined hides one. */
export type Load = (overrides: Environment) => Promise<ResolvedConfig>

/** What the config itself says about the node's name. */
type Trial =
  | { readonly outcome: 'statesName' | 'usesDefaultName'; readonly config: ResolvedConfig }
  | { readonly outcome: 'needsName' | 'fails'; readonly error: unknown }

/** Loads the config, with the name that wins by the rules above. */
export async function withNodeName(storedName: string | undefined, load: Load): Promise<ResolvedConfig> {
  if (storedName === undefined || process.env[NODE_ID]) return load({})
  const trial = await loadOnTrial(storedName, load)
  if (process.env[NODE_ID]) return load({}) // Rule 1, by an env file.
  if (trial.outcome === 'fails') throw trial.error
  if (trial.outcome === 'statesName') return trial.config // Rule 2.
  if (trial.outcome === 'usesDefaultName') {
    // If the config has loaded any env file, its loader may have taken the name for set, and skipped it. The stored name is then more likely
    // to be right than the default.
    const hasLoadedEnvFile = Object.keys(process.env).some(isSetByConfig)
    if (!hasLoadedEnvFile || trial.config.node.id === storedName) return trial.config // Rule 4.
  }
  return load({ [NODE_ID]: storedName }) // Rule 3.
}

/**
 * Loads the config while `process.env` inherits the stored name. A script can read an inherited value. But it is no
 * variable, so an env file can still set one, and the loader does not let it override a `node.id` of the config.
 */
async function loadOnTrial(storedName: string, load: Load): Promise<Trial> {
  const prototype = Object.getPrototypeOf(process.env) as object
  // An empty variable counts as unset, but would hide the inherited value.
  delete process.env[NODE_ID]
  Object.setPrototypeOf(process.env, { __proto__: prototype, [NODE_ID]: storedName })
  try {
    const config = await load({ [NODE_ID]: undefined })
    return { outcome: config.sources.has('node.id') ? 'statesName' : 'usesDefaultName', config }
  } catch (error) {
    return { outcome: lacksName(error) ? 'needsName' : 'fails', error }
  } finally {
    Object.setPrototypeOf(process.env, prototype)
  }
}

const isSetByConfig = (variable: string): boolean => variable in process.env && !(variable in shell())

/** Returns the node's name from the identity file of a data directory. Undefined if that file cannot be read. */
export async function storedNameIn(dir: string | undefined): Promise<string | undefined> {
  if (dir === undefined) return undefined
  const path = identityPath(resolve(dir))
  try {
    return decodeIdentity(await readFile(path), path).identity.name
  } catch {
    return undefined
  }
}
