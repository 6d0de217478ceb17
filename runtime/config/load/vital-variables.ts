/**
 * Knows the "vital" variables: those that place the data, turn on `auth`, or protect backups and the audit log. An
 * operator who sets one relies on it. So if it would have no effect, the node is refused, where any other variable
 * only causes a warning.
 */
import { typingErrors } from '../../../core/base/hints.ts'
import { optionsOf } from '../options.ts'
import type { ResolvedConfig } from '../resolve.ts'
import { configSchema } from '../schema.ts'
import { isInside, type Refusal, refuseVariable } from '../validate/findings.ts'
import type { Environment } from './environment.ts'
import { sourceOf, type Tree, valueAt } from './layers.ts'
import { ORIGINAL_NAMES } from './original-variables.ts'

/** The plugins whose absence loses data or lets someone in. */
export const VITAL_PLUGINS: ReadonlySet<string> = new Set(['auth', 'backup', 'audit-log'])

/** The path of the option that each vital variable sets. Those of plugins are listed, because a plugin that is off has no schema. */
const VITAL: ReadonlyMap<string, string> = new Map([
  ...optionsOf(configSchema).flatMap(({ variable, path }): [string, string][] =>
    variable !== undefined && /^(?:storage(?:\.dir|\.postgres\..+)?|cluster\..+)$/.test(path)
      ? [[variable, path]]
      : [],
  ),
  ['CONCORD_PLUGINS_AUTH', 'plugins.auth'],
  ['CONCORD_BOOTSTRAP_TOKEN', 'plugins.auth.bootstrapToken'],
  ['CONCORD_PLUGINS_BACKUP', 'plugins.backup'],
  ['CONCORD_BACKUP_KEY', 'plugins.backup.key'],
  ['CONCORD_BACKUP_KEY_FILE', 'plugins.backup.keyFile'],
  ['CONCORD_BACKUP_DIR', 'plugins.backup.dir'],
  ['CONCORD_BACKUP_S3_BUCKET', 'plugins.backup.s3.bucket'],
  ['CONCORD_BACKUP_S3_ENDPOINT', 'plugins.backup.s3.endpoint'],
  ['CONCORD_PLUGINS_BACKUP_S3_PREFIX', 'plugins.backup.s3.prefix'],
  ['CONCORD_BACKUP_SCHEDULE', 'plugins.backup.schedule'],
  ['CONCORD_PLUGINS_AUDIT_LOG', 'plugins.audit-log'],
  ['CONCORD_AUDIT_LOG_KEY', 'plugins.audit-log.key'],
  ['CONCORD_AUDIT_LOG_DIR', 'plugins.audit-log.dir'],
])

export const isVital = (variable: string): boolean => VITAL.has(variable)

/** The path of the option that a vital variable sets. */
export const vitalPathOf = (variable: string): string => VITAL.get(variable)!

/** Whether a variable's value asks for nothing. An empty variable counts as unset. */
export const isOffOrUnset = (value: string | undefined): boolean => /^\s*(?:false|0|)\s*$/i.test(value ?? '')

// ------------------------------------------------------------------------------------ variables that are not read

/** Groups of options that answer the same question. A config that sets one of a group has decided about all of them. */
const ALTERNATIVES: readonly (readonly string[])[] = [
  ['cluster.secret', 'cluster.tls'],
  ['cluster.members', 'cluster.expect'],
  ['storage.postgres.password', 'storage.postgres.passwordFile'],
  ['plugins.backup.key', 'plugins.backup.keyFile'],
  ['plugins.backup.dir', 'plugins.backup.s3', 'plugins.backup.place'],
]

/** Returns the options that can be used instead of the one at `path`, or instead of a section around it. */
export function alternativesTo(path: string): string[] {
  const covers = (option: string): boolean => option === path || isInside(option, path)
  return ALTERNATIVES.find((group) => group.some(covers))?.filter((option) => !covers(option)) ?? []
}

/**
 * Refuses each vital variable in `env`, from which `config` was not read, unless the config sets that option itself.
 * The variables are not obeyed instead, because an existing store would then seem empty.
 *
 * @param advice returns the message, given the path of the option.
 */
export function unreadVariables(
  env: Environment,
  config: ResolvedConfig,
  advice: (path: string) => string,
): Refusal[] {
  return [...VITAL].flatMap(([ours, path]) => {
    const variable = [ours, ORIGINAL_NAMES.get(ours)].find((name) => name !== undefined && env[name])
    if (variable === undefined || isOffOrUnset(env[variable]) || decides(config, path)) return []
    return [refuseVariable(variable, advice(path))]
  })
}

/** Whether the config sets the option at `path` itself, or rules it out. */
function decides(config: ResolvedConfig, path: string): boolean {
  const isSet = (option: string): boolean => sourceOf(config.sources, option) !== undefined
  const keys = path.split('.')
  const [section, plugin] = keys as [string, string?]
  if (config.storage === 'memory') {
    // Such a store is meant to be lost, so it needs no place, no peers and no backups. It may still need `auth`.
    const isAbsent = section === 'plugins' ? !config.plugins[plugin!] : config.cluster === undefined
    if (section === 'storage' || (isAbsent && plugin !== 'auth')) return true
  }
  if (path === 'storage' || path === 'storage.dir') return isSet('storage.dir') || isSet('storage.postgres')
  // Processes on PostgreSQL share their store without a cluster.
  if (section === 'cluster' && isSet('storage.postgres')) return true
  const isTurnedOff = keys.some((_, at) => valueAt(config, keys.slice(0, at)) === false)
  const isIdle = config.idleSections.some((idleSection) => isInside(idleSection, path))
  return isTurnedOff || isIdle || [path, ...alternativesTo(path)].some(isSet)
}

// ------------------------------------------------------------------------------------ variables that nobody knows

/** Names that people guess for a vital variable, without the prefix `CONCORD_`. The first pattern that matches counts. */
const GUESSES: readonly (readonly [RegExp, string])[] = [
  [/^(?:DATA|STORAGE|VSR_STORAGE)_?(?:DATA_?)?(?:DIR|DIRECTORY|PATH|FOLDER)?$/, 'CONCORD_DATA_DIR'],
  [/^(?:STORAGE_)?(?:POSTGRES|PG_|DATABASE_|DB_URL)/, 'CONCORD_STORAGE_POSTGRES_URL'],
  [/^CLUSTER(?:_|$)|^(?:VSR_)?(?:MEMBERS|PEERS)$/, 'CONCORD_CLUSTER_MEMBERS'],
  [/^(?:PLUGINS?_)?(?:AUTH_)?BOOTSTRAP/, 'CONCORD_BOOTSTRAP_TOKEN'],
  [/^(?:PLUGINS?_|ENABLE_|REQUIRE_)?AUTH(?:ENTICATION)?(?:_ENABLED?|_REQUIRED)?$/, 'CONCORD_PLUGINS_AUTH'],
  [/^(?:PLUGINS?_)?BACKUPS?_(?:ENCRYPT|KEY|SECRET|PASS)/, 'CONCORD_BACKUP_KEY'],
  [/^(?:PLUGINS?_)?AUDIT_?(?:LOG_)?(?:KEY|SECRET)/, 'CONCORD_AUDIT_LOG_KEY'],
]

/** For some vital variables, the options that provide the same. A place of the data is not listed: it may be the wrong one. */
const PROVIDED_BY: ReadonlyMap<string, readonly string[]> = new Map([
  ['CONCORD_CLUSTER_MEMBERS', ['cluster']],
  ['CONCORD_BOOTSTRAP_TOKEN', ['plugins.auth.bootstrapToken']],
  ['CONCORD_BACKUP_KEY', ['plugins.backup.key', 'plugins.backup.keyFile']],
  ['CONCORD_AUDIT_LOG_KEY', ['plugins.audit-log.key']],
])

/**
 * Whether the config has what the vital variable `meant` would provide. An unknown variable that looks like it is then
 * harmless. A config script may well have read it, as it reads the file in CONCORD_CLUSTER_SECRET_FILE.
 */
export const isProvided = (meant: string, values: Tree): boolean =>
  (PROVIDED_BY.get(meant) ?? []).some((path) => valueAt(values, path.split('.')) !== undefined)

const MAX_TYPING_ERRORS = 2

/** Returns the vital variable that an unknown variable was probably meant to be, if there is one. */
export function vitalLookalike(name: string): string | undefined {
  for (let errors = 0; errors <= MAX_TYPING_ERRORS; errors++) {
    const misspelt = [...VITAL.keys()].find((vital) => typingErrors(name.toUpperCase(), vital) === errors)
    if (misspelt !== undefined) return misspelt
  }
  return GUESSES.find(([pattern]) => pattern.test(name.slice('CONCORD_'.length)))?.[1]
}
