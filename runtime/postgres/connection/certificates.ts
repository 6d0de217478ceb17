/** The TLS options of a connection, with the authorities, certificate and key that their files have at that time. */
import { readFile } from 'node:fs/promises'
import * as tls from 'node:tls'
import { messageOf } from '../../../core/errors.ts'
import { CredentialFile } from './credential-file.ts'
import type { TlsTarget } from './options.ts'
import { invalidOption } from './parameters.ts'

type Field = keyof TlsTarget['files']
type Texts = Partial<Record<Field, string>>

export class Certificates {
  /** Why the last `refresh` has kept earlier content of a file. */
  problem: string | undefined
  readonly #target: TlsTarget
  readonly #files: ReadonlyMap<Field, CredentialFile>
  #texts: Texts
  #context: tls.SecureContext

  /** @throws `CONFIG_INVALID` - a file cannot be read or used. */
  static async load(target: TlsTarget): Promise<Certificates> {
    const files = new Map<Field, CredentialFile>()
    const texts: Texts = {}
    for (const [field, path] of Object.entries(target.files) as [Field, string | undefined][]) {
      if (path === undefined) continue
      files.set(field, new CredentialFile(path))
      texts[field] = await readFirst(field, path, target.fileParameters[field])
    }
    try {
      return new Certificates(target, files, texts)
    } catch (error) {
      throw invalidOption('tls', `the certificates or the key cannot be used: ${messageOf(error)}`)
    }
  }

  private constructor(target: TlsTarget, files: ReadonlyMap<Field, CredentialFile>, texts: Texts) {
    this.#target = target
    this.#files = files
    this.#texts = texts
    this.#context = contextOf(target, texts)
  }

  /** For `tls.connect` to this host. */
  optionsFor(host: string): tls.ConnectionOptions {
    const { verify, servername } = this.#target
    return {
      secureContext: this.#context,
      rejectUnauthorized: verify !== 'nothing',
      ...(servername !== undefined && { servername }),
      // `pg` may check the certificate of an IP address against "localhost", and overwrites `servername` for other hosts.
      checkServerIdentity: (_, certificate) =>
        verify === 'name' ? tls.checkServerIdentity(servername ?? host, certificate) : undefined,
    }
  }

  /**
   * Reads the files again. Never rejects: what worked last stays in use while a file is missing or half written, or while
   * only one of the certificate and its key has been replaced.
   */
  async refresh(): Promise<void> {
    const texts = { ...this.#texts }
    let problem: string | undefined
    for (const [field, file] of this.#files) {
      try {
        texts[field] = await file.read()
      } catch (error) {
        problem = messageOf(error)
      }
    }
    try {
      // Parsing many authorities blocks the event loop for tens of milliseconds.
      if ([...this.#files.keys()].some((field) => texts[field] !== this.#texts[field]))
        this.#context = contextOf(this.#target, texts)
      this.#texts = texts
    } catch (error) {
      problem = messageOf(error)
    }
    this.problem = problem
  }
}

/** Unlike later reads, it accepts a pipe, whose content then stays. */
async function readFirst(field: Field, path: string, parameter: string | undefined): Promise<string> {
  try {
    return await readFile(path, 'utf8')
  } catch (error) {
    // The message of the error has the path, which may be a private key that was given instead of its file.
    const why = path.includes('-----BEGIN') ? 'found PEM text, expected the path of a file' : messageOf(error)
    throw parameter === undefined
      ? invalidOption(`tls.${field}`, why)
      : invalidOption('url', `${parameter}: ${why}`)
  }
}

function contextOf(target: TlsTarget, { crl, ...texts }: Texts): tls.SecureContext {
  const { trustsSystem, passphrase, minVersion, maxVersion } = target
  return tls.createSecureContext({
    ...texts,
    ...(trustsSystem && { ca: [...tls.getCACertificates('default'), ...tls.getCACertificates('system')] }),
    // Node.js reads only the first list of a text.
    ...(crl !== undefined && { crl: crl.split(/(?<=-----END X509 CRL-----)\s*(?=-----BEGIN)/) }),
    ...(passphrase !== undefined && { passphrase }),
    ...(minVersion !== undefined && { minVersion }),
    ...(maxVersion !== undefined && { maxVersion }),
  })
}
