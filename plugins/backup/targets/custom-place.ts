/** Wraps a place that the application implements: checks what it returns, and names it in its errors. */
import { ConcordError } from '../../../engine/plugin.ts'
import { invalidOption } from '../options.ts'
import type { BackupPlace, KeptFile } from './place.ts'

const METHODS = ['list', 'read', 'write', 'remove'] as const

/** @throws `CONFIG_INVALID` - `make` is not a function, or its result lacks a name or a method. */
export async function customPlace(make: unknown): Promise<BackupPlace> {
  if (typeof make !== 'function')
    throw invalidOption('place', `expected a function that returns a place, found ${typeof make}`)
  const place = Object(await (make as () => unknown)()) as Partial<BackupPlace>
  const missing = METHODS.find((method) => typeof place[method] !== 'function')
  if (missing !== undefined)
    throw invalidOption('place', `expected a place with the method ${missing}, found none`)
  if (typeof place.name !== 'string') throw invalidOption('place', 'expected a place with a name, found none')
  return named(place as BackupPlace)
}

function named(place: BackupPlace): BackupPlace {
  const { name } = place
  const withName = async <T>(work: () => Promise<T>): Promise<T> => {
    try {
      return await work()
    } catch (error) {
      throw failed(name, error)
    }
  }
  return {
    name,
    list: () => withName(async () => checked(name, await place.list())),
    async *read(file, range) {
      try {
        yield* place.read(file, range)
      } catch (error) {
        throw failed(name, error)
      }
    },
    write: (to, file, signal) => withName(() => place.write(to, file, signal)),
    remove: (file) => withName(() => place.remove(file)),
    ...(typeof place.removeUnfinished === 'function' && {
      removeUnfinished: (file, signal) => withName(() => place.removeUnfinished!(file, signal)),
    }),
  }
}

function checked(place: string, files: readonly KeptFile[]): readonly KeptFile[] {
  for (const { name, sizeBytes, modifiedMs } of files) {
    const isSound = typeof name === 'string' && Number.isFinite(sizeBytes) && Number.isFinite(modifiedMs)
    if (isSound) continue
    const fileText = JSON.stringify({ name, sizeBytes, modifiedMs })
    const text = `${place}: list() returned a file ${fileText}, expected name, sizeBytes and modifiedMs`
    throw new ConcordError('STORAGE_FAILED', text, { outcome: 'not-applied' })
  }
  return files
}

/** The cause has the reason when `fetch` fails. */
function failed(place: string, error: unknown): unknown {
  if (!(error instanceof Error) || error.name === 'AbortError' || ConcordError.is(error)) return error
  const { message, cause } = error
  const causeText = cause instanceof Error && cause.message !== '' ? `: ${cause.message}` : ''
  return new ConcordError('STORAGE_FAILED', `${place}: ${message}${causeText}`, {
    outcome: 'not-applied',
    retryable: true,
    cause: error,
  })
}
