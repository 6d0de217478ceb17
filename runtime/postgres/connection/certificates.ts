/**
 * Supplies the TLS options for connections to PostgreSQL, so that certificates can be renewed without a restart.
 *
 * The configuration can name four PEM files: the trusted certificate authorities (`ca`), the client's certificate
 * (`cert`), its private key (`key`), and lists of revoked certificates (`crl`). At the start, a file that cannot be
 * used is an error. After that, the files are read again before each new connection. If they cannot be used then,
 * perhaps because they are just being replaced, the connection uses the content that worked last.
 */
import { readFile } from 'node:fs/promises'
import * as tls from 'node:tls'
import { messageOf } from '../../../core/errors.ts'
import { CredentialFile } from './credential-file.ts'
import type { TlsTarget } from './options.ts'
import { invalidOption } from './parameters.ts'

type Field = keyof TlsTarget['files']
/** The content of each configured file. */
type Texts = Partial<Record<Field, string>>

/** Whether a TLS handshake can name this host. It cannot name an IP address or the path of a socket. */
export const isHostName = (host: string): boolean => /^[^/:]*[a-z][^:]*$/i.test(host)

export class Certificates {
  /** Why the last `refresh` had to keep the earlier content of a file. Undefined if it had no problem. */
  problem: string | undefined
  /** The TLS settings from the configuration and the URL, including the paths of the files. */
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

  /**
   * Returns the options for `tls.connect` to this host, with the content that the files had when they were last loaded.
   */
  optionsFor(host: string): tls.ConnectionOptions {
    const { verify, servername } = this.#target
    return {
      secureContext: this.#context,
      rejectUnauthorized: verify !== 'nothing',
      // Node.js throws if this is an IP address. The check below still compares the certificate with that address.
      ...(servername !== undefined && isHostName(servername) && { servername }),
      // Ignore the host name that the driver `pg` supplies for this check, because it can be wrong: `pg` may pass
      // "localhost" for an IP address, and it overwrites a configured `servername` for any other host.
      checkServerIdentity: (_, certificate) =>
        verify === 'name' ? tls.checkServerIdentity(servername ?? host, certificate) : undefined,
    }
  }

  /**
   * Reads the files again. Never rejects. The content that worked last stays in use while a file is missing or half
   * written, or while a new certificate does not yet have its matching key.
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
      // Create a new context only if a file has changed. Parsing many authorities blocks the event loop for tens of
      // milliseconds.
      if ([...this.#files.keys()].some((field) => texts[field] !== this.#texts[field]))
        this.#context = contextOf(this.#target, texts)
      this.#texts = texts
    } catch (error) {
      problem = messageOf(error)
    }
    this.problem = problem
  }
}

/**
 * Reads a file for the first time. Unlike `refresh`, this also accepts a pipe. A pipe is therefore read only once, and
 * its content stays in use.
 *
 * @param parameter the parameter of the URL that names the file. Undefined if the option `tls` names it.
 */
async function readFirst(field: Field, path: string, parameter: string | undefined): Promise<string> {
  try {
    return await readFile(path, 'utf8')
  } catch (error) {
    // The error's message contains the path. If the user has given a private key in place of its path, that message
    // would reveal the key, so do not use it.
    const reason = path.includes('-----BEGIN')
      ? 'found PEM text, expected the path of a file'
      : messageOf(error)
    throw parameter === undefined
      ? invalidOption(`tls.${field}`, reason)
      : invalidOption('url', `${parameter}: ${reason}`)
  }
}

function contextOf(target: TlsTarget, { crl, ...texts }: Texts): tls.SecureContext {
  const { trustsSystem, passphrase, minVersion, maxVersion } = target
  return tls.createSecureContext({
    ...texts,
    ...(trustsSystem && { ca: [...tls.getCACertificates('default'), ...tls.getCACertificates('system')] }),
    // Split the revocation lists into an array, because Node.js reads only the first list in a string.
    ...(crl !== undefined && { crl: crl.split(/(?<=-----END X509 CRL-----)\s*(?=-----BEGIN)/) }),
    ...(passphrase !== undefined && { passphrase }),
    ...(minVersion !== undefined && { minVersion }),
    ...(maxVersion !== undefined && { maxVersion }),
  })
}
