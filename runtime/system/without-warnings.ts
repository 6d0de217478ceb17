/** Suppresses the warnings that Node.js emits for an API of its own that a function uses. */

/** Calls `use`, which must not be async: other code runs with warnings again as soon as it returns. */
export function withoutWarnings<T>(use: () => T): T {
  const warn = Object.getOwnPropertyDescriptor(process, 'emitWarning')
  if (warn?.writable === true) process.emitWarning = () => undefined
  try {
    return use()
  } finally {
    if (warn?.writable === true) Object.defineProperty(process, 'emitWarning', warn)
  }
}
