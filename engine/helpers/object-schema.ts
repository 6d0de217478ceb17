/** Helps plugins to describe the results of their operations and routes in JSON Schema. */

/** Returns the schema of an object that always has all of these fields. The object may have other fields as well. */
export function objectWith(properties: Readonly<Record<string, unknown>>): Record<string, unknown> {
  return { type: 'object', required: Object.keys(properties), properties }
}
