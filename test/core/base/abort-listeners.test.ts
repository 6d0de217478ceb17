// A signal that serves one call after another.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { addAbortListener, removeAbortListener, reusableAbort } from '../../../core/base/abort-listeners.ts'

for (const [kind, create] of Object.entries({
  reusable: reusableAbort,
  ordinary: () => new AbortController(),
})) {
  test(`an abort calls the listeners that have not been removed: ${kind} signal`, () => {
    const abort = create()
    const called: string[] = []
    const [ended, first, second, third] = ['ended', 'first', 'second', 'third'].map(
      (name) => () => void called.push(name),
    )
    addAbortListener(abort.signal, ended!)
    removeAbortListener(abort.signal, ended!)
    for (const listener of [first!, second!, third!]) addAbortListener(abort.signal, listener)
    removeAbortListener(abort.signal, second!)
    abort.abort()
    assert.deepEqual(called, ['first', 'third'])
  })
}
