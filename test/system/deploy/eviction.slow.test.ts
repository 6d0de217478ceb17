// The loop of docs/upgrading.md that evicts the pods, against a fake `kubectl`.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { promisify } from 'node:util'
import { needs } from '../../support/features.ts'
import { temporary } from '../../support/node.ts'
import { read } from './files.ts'

/**
 * Five pods. The first eviction of each is refused. An evicted pod is then seen in turn as terminating but still ready,
 * absent, starting, and ready.
 */
const KUBECTL = `#!/bin/sh
case "$1 $2" in
  'get pods') for n in 0 1 2 3 4; do printf 'concord-%s/old-%s ' $n $n; done ;;
  'create --raw')
    pod=$(basename "$(dirname "$3")")
    grep -q "$pod" || exit 2
    [ -e "$pod" ] || { : > "$pod"; exit 1; }
    echo "evicted $pod" >> events ;;
  'get pod')
    printf x >> "$3"
    case $(cat "$3") in
      x) printf 'old-%s True' "\${3#*-}" ;;
      xx) exit 1 ;;
      xxx) printf 'new False' ;;
      *) printf 'new True'; echo "ready $3" >> events ;;
    esac ;;
esac
`

test(
  'the loop evicts every pod, each when the one before is ready again',
  needs('a POSIX shell'),
  async (t) => {
    const dir = await temporary(t)
    await writeFile(join(dir, 'kubectl'), KUBECTL, { mode: 0o755 })
    const [, loop = ''] = /^## In Kubernetes$[^]*?^```sh\n([^]*?)^```/m.exec(read('../upgrading.md')) ?? []
    const env = { PATH: `${dir}:${process.env['PATH']}` }
    await promisify(execFile)('/bin/sh', ['-c', `sleep() { :; }\n${loop}`], {
      cwd: dir,
      env,
      signal: t.signal,
    })
    const expected = [0, 1, 2, 3, 4].map((n) => `evicted concord-${n}\nready concord-${n}\n`)
    assert.equal(await readFile(join(dir, 'events'), 'utf8'), expected.join(''))
  },
)
