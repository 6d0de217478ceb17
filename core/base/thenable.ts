/** Moved: import from guards.ts. */
export { isThenable } from './guards.ts'
