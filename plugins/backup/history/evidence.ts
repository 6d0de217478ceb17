/** Reads what a place shows of the history of its clusters, and adds an operator's choice to it. */
import { randomBytes } from 'node:crypto'
import { Readable } from 'node:stream'
import { text } from 'node:stream/consumers'
import { ConcordError, invalidArgument } from '../../../core/plugin.ts'
import { headerIn, idOf, isBackupName, timeIn } from '../catalogue.ts'
import { problemOf } from '../format/header.ts'
import type { Spool } from '../spool.ts'
import type { BackupPlace, KeptFile } from '../targets/place.ts'
import { isTimeout } from '../targets/timeouts.ts'
import type { Backup, Choice, Damaged, Evidence, Unreadable } from './decide.ts'
import { choiceOf } from './choice.ts'
import { pointOf } from './lineage.ts'
import { type Mark, markName, markNamed } from './marks.ts'
import { uploadsIn } from './uploads.ts'

const PARALLEL_READS = 16
/** Bounds the wait of a node that starts on its disk. A cluster that has replaced its own has made the newest backups. */
const RECENT = 256
/** The number counts the choices in the place, so that no wall clock orders them. */
const CHOICE = /^concord_choice_(\d+)\.[0-9a-z]+\.json$/
const MAX_CHOICE_BYTES = 1024 * 1024
const MARK_TEXT =
  'The name of this file records an orderly stop of a Concord cluster. Keep it with the backups.\n'

const numberOf = ({ name }: KeptFile): number => Number(CHOICE.exec(name)?.[1] ?? 0)
const unique = (): string => randomBytes(4).toString('hex')

export class EvidencePlace {
  readonly #place: BackupPlace
  readonly #spool: Spool
  /** Headers, by `idOf` their file: a backup never changes, and a bucket may have hundreds. */
  readonly #known = new Map<string, Backup>()

  constructor(place: BackupPlace, spool: Spool) {
    this.#place = place
    this.#spool = spool
  }

  /**
   * @param recentOf a cluster name: only the newest backups are read, as many as `RECENT`, and further until one has this name.
   * @throws the errors of a listing, and a timeout.
   */
  async read(signal: AbortSignal, recentOf?: string): Promise<Evidence> {
    const all = await this.#place.list()
    const files = all
      .filter(({ name }) => isBackupName(name))
      .sort((a, b) => b.modifiedMs - a.modifiedMs || (a.name < b.name ? 1 : -1))
    const ids = new Set(files.map(idOf))
    for (const id of this.#known.keys()) if (!ids.has(id)) this.#known.delete(id)
    const [backups, damaged, unreadable]: [Backup[], Damaged[], Unreadable[]] = [[], [], []]
    const wasUploaded = uploadsIn(all)
    const add = async (file: KeptFile): Promise<void> => {
      const isUploaded = wasUploaded(file)
      const about = { name: file.name, createdMs: timeIn(file.name), modifiedMs: file.modifiedMs, isUploaded }
      if (file.unreadable !== undefined)
        return void unreadable.push({ ...about, problem: file.unreadable, hasFailed: false })
      try {
        const backup = this.#known.get(idOf(file)) ?? (await this.#backupIn(file))
        this.#known.set(idOf(file), backup)
        backups.push({ ...backup, isUploaded })
      } catch (error) {
        if (isTimeout(error)) throw error
        const code = ConcordError.is(error) ? error.code : undefined
        const problem = problemOf(error as Error)
        if (code === 'CORRUPTED') damaged.push({ ...about, problem })
        // A listing does not show every kind of archive, nor a newer format.
        else unreadable.push({ ...about, problem, hasFailed: code !== 'NOT_READY' && code !== 'UNSUPPORTED' })
      }
    }
    for (let at = 0; at < files.length; at += PARALLEL_READS) {
      signal.throwIfAborted()
      if (
        recentOf !== undefined &&
        at >= RECENT &&
        backups.some(({ clusterName }) => clusterName === recentOf)
      )
        break
      await Promise.all(files.slice(at, at + PARALLEL_READS).map(add))
    }
    const choices: Choice[] = []
    for (const file of choicesAmong(all)) choices.push(...(await this.#choiceIn(file)))
    const marks = all.flatMap(({ name }) => markNamed(name) ?? [])
    return { backups, damaged, unreadable, marks, choices }
  }

  mark(mark: Mark, signal: AbortSignal): Promise<void> {
    return this.#write(markName(mark, unique()), MARK_TEXT, signal)
  }

  /** See `choiceOf`. @throws `INVALID_ARGUMENT`, and the errors of the place. */
  async choose(chosen: string, over: string | undefined, signal: AbortSignal): Promise<Choice> {
    const evidence = await this.read(signal)
    const failed = evidence.unreadable.find(({ hasFailed }) => hasFailed)
    if (failed !== undefined)
      throw new ConcordError('STORAGE_FAILED', `${failed.name}: ${failed.problem}`, {
        outcome: 'not-applied',
      })
    const choice = choiceOf(evidence, chosen, over)
    if ('field' in choice)
      throw invalidArgument(choice.field, choice.field === 'over' ? over : chosen, choice.expected)
    const last = choicesAmong(await this.#place.list()).at(-1)
    const name = `concord_choice_${last === undefined ? 1 : numberOf(last) + 1}.${unique()}.json`
    await this.#write(name, `${JSON.stringify(choice)}\n`, signal)
    return choice
  }

  #write(name: string, content: string, signal: AbortSignal): Promise<void> {
    signal.throwIfAborted()
    const bytes = Readable.from([Buffer.from(content)])
    return this.#spool.with(bytes, signal, (file) => this.#place.write(name, file, signal))
  }

  async #backupIn(file: KeptFile): Promise<Backup> {
    const header = await headerIn(this.#place, file)
    // COMPAT(data, b806cff): backups of that build have no id of their cluster.
    const { cluster = '', clusterName, formerClusters, ancestry } = header
    const { name, modifiedMs } = file
    return { ...pointOf({ ...header, cluster }), name, modifiedMs, clusterName, formerClusters, ancestry }
  }

  /** A damaged file counts as no choice, so the fork shows again. */
  async #choiceIn({ name }: KeptFile): Promise<Choice[]> {
    const content = await text(this.#place.read(name))
    try {
      const { chosen, givenUp } = JSON.parse(content) as Choice
      return [chosen, ...givenUp].every((id) => typeof id === 'string')
        ? [{ chosen, givenUp: [...givenUp] }]
        : []
    } catch {
      return []
    }
  }
}

/** The oldest first. One that a bucket has archived is left out, like one that it has deleted. */
const choicesAmong = (files: readonly KeptFile[]): KeptFile[] =>
  files
    .filter(
      (file) => numberOf(file) > 0 && file.unreadable === undefined && file.sizeBytes <= MAX_CHOICE_BYTES,
    )
    .toSorted((a, b) => numberOf(a) - numberOf(b) || (a.name < b.name ? -1 : 1))
