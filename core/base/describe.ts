/** Moved: import from arguments.ts. */
export { describe } from './arguments.ts'
