/**
 * Keeps the command line and the console from turning a text into a number that reads differently. The version `1.10`
 * and the commit `1234e56` are valid JSON, but would come back as `1.1` and `1.234e+59`.
 *
 * The console's page runs this file in the browser, so it must import nothing.
 */

/** Whether `value`, which was parsed from `text`, is a number that is not written as `text`, apart from white space. */
export const isChangedNumber = (text: string, value: unknown): value is number =>
  typeof value === 'number' && String(value) !== text.trim()
