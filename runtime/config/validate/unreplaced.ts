/**
 * Finds references to variables that nothing has replaced: `${HOME}/data` in YAML or in a quoted string of code,
 * `%APPDATA%`, `$(POD_NAME)` of Kubernetes. A node would use that text as it stands.
 */
const REFERENCE = /\$\{([A-Za-z_]\w*)\}|\$\(([A-Za-z_]\w*)\)|\$([A-Za-z_]\w*)|%([A-Za-z_]\w*)%/g

/** The first reference in a text, and the text with the values of this process; undefined if there is none. */
export function unreplacedIn(
  text: string,
): { readonly reference: string; readonly replaced: string | undefined } | undefined {
  const [first] = text.matchAll(REFERENCE)
  if (first === undefined) return undefined
  let isComplete = true
  const replaced = text.replaceAll(REFERENCE, (_, ...names: (string | undefined)[]) => {
    const value = process.env[names.slice(0, 4).find((name) => name !== undefined)!]
    isComplete &&= value !== undefined && value !== ''
    return value ?? ''
  })
  return { reference: first[0], replaced: isComplete ? replaced : undefined }
}
