/** `concord version`: versions of the package and of its runtime; with all details as JSON, for bug reports. */
import { PROTOCOL } from '../../protocol/frames.ts'
import { VERSION } from '../../../engine/helpers/version.ts'
import type { Cli } from '../cli.ts'
import { facts } from '../text.ts'

/** Version of the interface for scripts: the output and the exit codes in docs/cli.md. */
const SCHEMA = 'concord.cli/v1'

export function version(cli: Cli): Promise<void> {
  const { node, v8, openssl } = process.versions
  const { platform, arch } = process
  const all = { version: VERSION, schema: SCHEMA, node, v8, openssl, platform, arch, protocol: PROTOCOL }
  cli.show(all, () =>
    facts([
      ['concord-kv', VERSION],
      ['Node.js', node],
    ]),
  )
  return Promise.resolve()
}
