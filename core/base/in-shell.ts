/** Moved: import from hints.ts. */
export { inShell } from './hints.ts'
