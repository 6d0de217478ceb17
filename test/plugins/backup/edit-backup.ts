import { createHash } from 'node:crypto'
import type { Header } from '../../../plugins/backup/format/header.ts'

/** Returns an unencrypted backup with another header, and the checksum that goes with it. */
export function withHeader(file: Buffer, change: (header: Header) => object): Buffer {
  const text = file
    .toString('latin1')
    .replace(/.*/, (line) => JSON.stringify(change(JSON.parse(line) as Header)))
  const hash = createHash('sha256').update(text.slice(0, text.lastIndexOf('{"blocks"')), 'latin1')
  return Buffer.from(text.replace(/(?<="sha256":")\w+/, hash.digest('hex')), 'latin1')
}
