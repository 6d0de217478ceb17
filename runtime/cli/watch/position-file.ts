/** Stores the position of a watch with `--state` between two runs. */
import { readFile } from 'node:fs/promises'
import { replaceFiles } from '../../system/replace-file.ts'
import { CliError } from '../failure.ts'

const FORMAT = 'concord-watch/1'
/** A larger file cannot be a position file. */
const MAX_BYTES = 4096

export interface Position {
  /** Revisions of another cluster mean nothing in this one. */
  readonly clusterId: string | undefined
  readonly revision: number
  /**
   * Identifies the history up to the revision. Absent if the node or the command line was of an earlier version.
   * COMPAT(data, e996b295)
   */
  readonly mark?: string | undefined
}

/** Undefined when there is no file. @throws `USAGE` - it cannot be read, or is not a position file. */
export async function readPosition(file: string): Promise<Position | undefined> {
  let text: string
  try {
    text = await readFile(file, 'utf8')
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return undefined
    throw new CliError('USAGE', `--state: ${(error as Error).message}`)
  }
  const fields = text.length > MAX_BYTES ? undefined : parsed(text)
  const { format, clusterId, revision, mark } = fields ?? {}
  if (format === FORMAT && Number.isSafeInteger(revision) && revision! >= 0) {
    return { clusterId, revision: revision!, ...(typeof mark === 'string' && { mark }) }
  }
  throw new CliError(
    'USAGE',
    `--state: ${file} does not hold the position of a watch: it is damaged, or belongs to something else`,
    'use another file, or remove this one and choose the start with --after or --snapshot',
  )
}

/** Replaces the file as a whole: after a crash it has the old position or the new one. */
export async function writePosition(file: string, position: Position): Promise<void> {
  try {
    await replaceFiles([{ path: file, text: `${JSON.stringify({ format: FORMAT, ...position })}\n` }])
  } catch (error) {
    throw new CliError('USAGE', `--state: ${file} cannot be written: ${(error as Error).message}`)
  }
}

function parsed(text: string): (Partial<Position> & { readonly format?: unknown }) | undefined {
  try {
    return (JSON.parse(text) ?? undefined) as Partial<Position> | undefined
  } catch {
    return undefined
  }
}
