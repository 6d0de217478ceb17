import assert from 'node:assert/strict'
import { test } from 'node:test'
import { optionsCheck } from '../../../engine/plugin.ts'

const check = optionsCheck({
  rules: {
    size: { minimum: 1, maximum: 9 },
    isOn: 'boolean',
    onEnd: 'function',
    signal: 'signal',
    path: { expected: 'a path', accepts: (found) => typeof found === 'string', isRequired: true },
  },
  others: ['token'],
})

test('options that follow their rules are accepted, and undefined omits one', () => {
  const { signal } = new AbortController()
  assert.doesNotThrow(() => check({ path: '', size: 1, isOn: false, onEnd() {}, signal, token: null }))
  assert.doesNotThrow(() => check({ path: '', size: 9, isOn: undefined, signal: undefined }))
})

test('an option that breaks its rule is named, with what was found and what was expected', () => {
  const cases: readonly (readonly [option: string, found: unknown, text: string])[] = [
    ['size', 0, 'found 0, expected a whole number from 1 to 9'],
    ['size', 10, 'found 10, expected a whole number from 1 to 9'],
    ['size', 1.5, 'found 1.5, expected a whole number from 1 to 9'],
    ['size', '5', 'found "5", expected a whole number from 1 to 9'],
    ['isOn', null, 'found null, expected a boolean'],
    ['onEnd', {}, 'found an object, expected a function'],
    ['signal', null, 'found null, expected an AbortSignal'],
    ['signal', new AbortController(), 'found an object, expected an AbortSignal'],
    ['path', undefined, 'found undefined, expected a path'],
  ]
  for (const [option, found, text] of cases) {
    assert.throws(() => check({ path: '', [option]: found }, 'copy'), {
      code: 'INVALID_OPTION',
      message: `copy: ${option}: ${text}`,
      details: { option },
    })
  }
})

test('an unknown option is refused with a suggestion', () => {
  assert.throws(() => check({ path: '', sise: 1 }), {
    code: 'INVALID_OPTION',
    message:
      'options: found "sise", expected only size, isOn, onEnd, signal, path, token. Did you mean "size"?',
    details: { field: 'options.sise' },
  })
})

test('options must be an object, and no array', () => {
  const shape = { name: 'job', others: ['a', 'b'], code: 'INVALID_ARGUMENT' } as const
  for (const given of [undefined, null, 5, []]) {
    assert.throws(() => optionsCheck(shape)(given), {
      code: 'INVALID_ARGUMENT',
      message: /^job: found .*, expected an object of a, b$/,
      details: { field: 'job' },
    })
  }
})
