/** A file with a password or a certificate, which is read for each connection. */
import { readFile, stat } from 'node:fs/promises'

/** Far more than a bundle of all public authorities. */
const MAX_BYTES = 16 * 1024 * 1024

export class CredentialFile {
  readonly path: string
  #reading: Promise<string> | undefined

  constructor(path: string) {
    this.path = path
  }

  /**
   * The present content. Calls share a read in progress: on a disk that hangs, each would occupy another thread of the pool.
   *
   * @throws the errors of the file system; an `Error` if the file is empty, too large, or a pipe or device.
   */
  read(): Promise<string> {
    return (this.#reading ??= this.#read().finally(() => (this.#reading = undefined)))
  }

  async #read(): Promise<string> {
    const stats = await stat(this.path)
    if (!stats.isFile()) throw new Error(`${this.path} is not a regular file`)
    if (stats.size > MAX_BYTES)
      throw new Error(`${this.path} has ${stats.size} bytes, expected at most ${MAX_BYTES}`)
    const text = await readFile(this.path, 'utf8')
    if (text.trim() === '') throw new Error(`${this.path} is empty`)
    return text
  }
}
