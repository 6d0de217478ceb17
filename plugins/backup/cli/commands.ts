/**
 * The verbs of backup that are not derived from their operations. `create` and `restore` stream their progress, which an
 * operation cannot. `list` and `verify` exit with 8 after a timeout, where a derived read exits with 7. Verbs that use
 * files of the user are in file-commands.ts.
 */
import { type CommandOption, ConcordError, type PluginCommand } from '../../../core/plugin.ts'
import { fileCommands } from './file-commands.ts'
import type { BackupInfo, BackupReport } from '../methods.ts'
import { restoreInput } from '../operations.ts'
import { progress, withProgress } from './progress.ts'
import type { BackupService } from '../service.ts'
import { listText, restoreText, sizeText, verifyText } from './text.ts'

const EXIT_CORRUPTED = 9

const flag = (summary: string): CommandOption => ({ type: 'boolean', summary })

/** An empty variable in a script must not replace all keys. */
const noPrefix = (): ConcordError =>
  new ConcordError('INVALID_ARGUMENT', 'prefix: found an empty text; leave it out to restore all keys')

export const commands: readonly PluginCommand<BackupService>[] = [
  {
    name: 'backup create',
    summary: 'create a backup of the whole cluster',
    run: ({ service: { unreported: backups }, signal, actor }) =>
      withProgress(backups.pause, (report) => backups.create({ signal, actor, progress: report })),
    progress,
    text: ({ name, sizeBytes, keys }: BackupInfo) =>
      `✓ Backup created successfully!\n  Name: ${name}\n  Entries: ${keys}\n  Size: ${sizeText(sizeBytes)}`,
  },
  {
    name: 'backup list',
    summary: 'list the backups, the newest first',
    run: ({ service }) => service.list(),
    text: listText,
  },
  {
    name: 'backup verify',
    summary: `read a whole backup, and check it; exits with ${EXIT_CORRUPTED} if it is damaged`,
    arguments: [{ name: 'name', summary: restoreInput.name.description }],
    run: ({ service, arguments: given }) => service.verify(given['name'] as string),
    text: verifyText,
    exitCode: (report) => ((report as BackupReport).isValid ? 0 : EXIT_CORRUPTED),
  },
  {
    name: 'backup restore',
    summary: 'replace the current keys with those of a backup',
    arguments: [{ name: 'name', summary: restoreInput.name.description }],
    options: {
      prefix: { type: 'string', summary: restoreInput.prefix.description },
      'with-auth': flag(restoreInput.withAuth.description),
      'keep-ttl': flag(restoreInput.keepTtl.description),
      'dry-run': flag(restoreInput.dryRun.description),
    },
    confirm: 'This overwrites the data of the whole cluster. Continue?',
    run: ({
      service: { unreported: backups },
      store,
      signal,
      actor,
      token,
      arguments: given,
      options: typed,
    }) => {
      if (typed['prefix'] === '') throw noPrefix()
      const request = {
        name: given['name'] as string,
        prefix: typed['prefix'] as string | undefined,
        withAuth: typed['with-auth'] === true,
        keepTtl: typed['keep-ttl'] === true,
        dryRun: typed['dry-run'] === true,
      }
      return withProgress(backups.pause, (report) =>
        backups.restore(request, store, { signal, actor, token, progress: report }),
      )
    },
    progress,
    text: restoreText,
  },
  ...fileCommands,
]
