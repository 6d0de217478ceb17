/**
 * `concord backup create | list | verify | restore | cleanup`. Verbs that use files of the user are in
 * file-commands.ts.
 */
import {
  type CommandCall,
  type CommandOption,
  ConcordError,
  type PluginCommand,
} from '../../../core/plugin.ts'
import { fileCommands } from './file-commands.ts'
import type { BackupInfo, BackupReport, RestoreReport } from '../methods.ts'
import { restoreInput, retention } from '../operations.ts'
import { progress, sizeText, withProgress } from './progress.ts'
import { REPORTED } from '../caller.ts'
import type { Backups } from '../service.ts'

type Call = CommandCall<Backups>

const CORRUPTED = 9
const NAME = { name: 'name', summary: 'name of a backup, as in the list' } as const

const numberOf = ({ options }: Call, name: string): number | undefined => options[name] as number | undefined

function retentionOf(call: Call) {
  const [keepCount, keepDays] = [numberOf(call, 'keep-count'), numberOf(call, 'keep-days')]
  if (keepCount !== undefined && !(Number.isInteger(keepCount) && keepCount > 0))
    throw new ConcordError(
      'INVALID_ARGUMENT',
      `keep-count: found ${keepCount}, expected a whole number from 1`,
    )
  if (keepDays !== undefined && keepDays < 0)
    throw new ConcordError('INVALID_ARGUMENT', `keep-days: found ${keepDays}, expected a number from 0`)
  return { keepCount, keepDays, cluster: call.options['cluster'] as string | undefined }
}

const flag = (summary: string): CommandOption => ({ type: 'boolean', summary })
const textOf = ({
  name,
  createdAt,
  keys,
  sizeBytes,
  node,
  cluster,
  version,
  isEncrypted,
  problem,
}: BackupInfo): string =>
  [
    `Backup: ${name}`,
    `  Created: ${createdAt}`,
    ...(keys === null ? [] : [`  Entries: ${keys}`]),
    `  Size: ${sizeText(sizeBytes)}`,
    ...(node === null ? [] : [`  Node: ${node}`, `  Version: ${version}`]),
    // Nodes of earlier versions do not send it.
    ...(typeof cluster === 'string' ? [`  Cluster: ${cluster}`] : []),
    ...(isEncrypted ? ['  Encrypted'] : []),
    ...(problem === null ? [] : [`  ✗ ${problem}`]),
  ].join('\n')

/** The warnings come last, where they are seen. */
const restoreText = (report: RestoreReport): string =>
  [
    changesText(report),
    ...(report.leftOut ?? []).map(({ plugin, message }) => `⚠ Left out, of plugin ${plugin}: ${message}`),
    ...(report.warnings ?? []).map((warning) => `⚠ ${warning}`),
  ].join('\n')

function changesText(report: RestoreReport): string {
  const { name, dryRun, restored, removed, expired, added = 0, changed = 0, endedTokens = [] } = report
  const late = expired === 0 ? [] : [`  Expired since, and left out: ${expired}`]
  const tokens = endedTokens.map(({ id, name: named }) => `    ${id} (${named})`)
  const ends = dryRun ? '  Tokens that would end:' : '  Tokens that ended:'
  const ended = tokens.length === 0 ? [] : [ends, ...tokens]
  if (!dryRun)
    return [`✓ Backup restored successfully!`, `  Entries: ${restored}`, ...late, ...ended].join('\n')
  const lines = [`  Would be added: ${added}`, `  Would change: ${changed}`, `  Would be deleted: ${removed}`]
  return [`Restoring ${name} would change:`, ...lines, ...late, ...ended].join('\n')
}

/** An empty variable in a script must not replace all keys. */
const noPrefix = (): ConcordError =>
  new ConcordError('INVALID_ARGUMENT', 'prefix: found an empty text; leave it out to restore all keys')

export const commands: readonly PluginCommand<Backups>[] = [
  {
    name: 'backup create',
    summary: 'create a backup of the whole cluster',
    run: ({ service, signal, actor }) =>
      withProgress(service.pause, (report) =>
        service.create({ signal, actor, ...REPORTED, progress: report }),
      ),
    progress,
    text: ({ name, sizeBytes, keys }: BackupInfo) =>
      `✓ Backup created successfully!\n  Name: ${name}\n  Entries: ${keys}\n  Size: ${sizeText(sizeBytes)}`,
  },
  {
    name: 'backup list',
    summary: 'list the backups, the newest first',
    run: ({ service }) => service.list(),
    text: (found: readonly BackupInfo[]) =>
      found.length === 0
        ? 'No backups found.'
        : [`Found ${found.length} backup(s):`, ...found.map(textOf)].join('\n\n'),
  },
  {
    name: 'backup verify',
    summary: 'read a whole backup, and check it; exits with 9 if it is damaged',
    arguments: [NAME],
    run: ({ service, arguments: given }) => service.verify(given['name'] as string),
    text: ({ isValid, problem }: BackupReport) =>
      isValid ? '✓ Backup is valid' : `✗ Backup is corrupted: ${problem}`,
    exitCode: (report) => ((report as BackupReport).isValid ? 0 : CORRUPTED),
  },
  {
    name: 'backup restore',
    summary: 'replace the current keys with those of a backup',
    arguments: [NAME],
    options: {
      prefix: { type: 'string', summary: restoreInput.prefix.description },
      'with-auth': flag(restoreInput.withAuth.description),
      'keep-ttl': flag(restoreInput.keepTtl.description),
      'dry-run': flag(restoreInput.dryRun.description),
    },
    confirm: 'This overwrites the data of the whole cluster. Continue?',
    run: ({ service, store, signal, actor, token, arguments: given, options: typed }) => {
      if (typed['prefix'] === '') throw noPrefix()
      const request = {
        name: given['name'] as string,
        prefix: typed['prefix'] as string | undefined,
        withAuth: typed['with-auth'] === true,
        keepTtl: typed['keep-ttl'] === true,
        dryRun: typed['dry-run'] === true,
      }
      return withProgress(service.pause, (report) =>
        service.restore(request, store, { signal, actor, token, ...REPORTED, progress: report }),
      )
    },
    progress,
    text: restoreText,
  },
  {
    name: 'backup cleanup',
    summary: 'delete old backups, by the rules for retention',
    options: {
      'keep-count': { type: 'number', summary: retention.keepCount.description },
      'keep-days': { type: 'number', summary: retention.keepDays.description },
      cluster: { type: 'string', summary: retention.cluster.description },
    },
    run: (call) => call.service.cleanup(retentionOf(call), { signal: call.signal, ...REPORTED }),
    text: ({ removed }: { readonly removed: readonly string[] }) =>
      removed.length === 0
        ? '✓ No backups to delete'
        : [`✓ Deleted ${removed.length} old backup(s)`, ...removed.map((name) => `  ${name}`)].join('\n'),
  },
  ...fileCommands,
]
