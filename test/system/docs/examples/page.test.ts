// The page in docs/http.md, with an `EventSource` whose events the test chooses. tools/event-source.test.ts runs it in a
// browser.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { runInNewContext } from 'node:vm'

test('the page opens its watch again after an error status, but not after a refusal', () => {
  const sources: Source[] = []
  class Source extends EventTarget {
    static readonly CLOSED = 2
    readyState = 0
    onerror = (): void => undefined
    constructor() {
      super()
      sources.push(this)
    }
    close(): void {
      this.readyState = Source.CLOSED
    }
  }
  const markdown = readFileSync(new URL('../../../../docs/http.md', import.meta.url), 'utf8')
  const [, script] = /<script type="module">([^]*?)<\/script>/.exec(markdown)!
  runInNewContext(script!, {
    EventSource: Source,
    setTimeout: (run: () => void) => run(),
    console: { error: String },
  })

  sources[0]!.onerror()
  assert.equal(sources.length, 1, 'the browser reconnects by itself')
  sources[0]!.readyState = Source.CLOSED
  sources[0]!.onerror()
  assert.equal(sources.length, 2)
  sources[1]!.dispatchEvent(new MessageEvent('refused', { data: '{"message":"no"}' }))
  assert.equal(sources[1]!.readyState, Source.CLOSED, 'a closed source has no further events')
})
