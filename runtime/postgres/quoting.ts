/** Quoting for the places where SQL accepts no bound value: names, and the bodies of functions. */

/** A function of another schema would take precedence over a built-in one whose arguments match less closely. */
export const OWN_SEARCH_PATH = 'set search_path = pg_catalog, pg_temp'

/** A name of any characters, with its case preserved. */
export const identifier = (name: string): string => `"${name.replaceAll('"', '""')}"`

/** A string constant in dollar quotes, whose tag does not occur in the text. */
export function body(text: string): string {
  let tag = '$q$'
  for (let n = 0; (text + tag).indexOf(tag) < text.length; n++) tag = `$q${n}$`
  return tag + text + tag
}
