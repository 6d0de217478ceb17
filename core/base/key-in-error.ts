/** Moved: import from arguments.ts. */
export { nameKeyIn } from './arguments.ts'
