/** Moved: import from hints.ts. */
export { retireCommand } from './hints.ts'
