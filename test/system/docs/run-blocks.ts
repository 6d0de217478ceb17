/**
 * Runs blocks of a page one after another in one process, each when the previous one no longer keeps the
 * process alive. Prints the output of each, as JSON. This is far faster than one process for each.
 */
import { pathToFileURL } from 'node:url'

const printed: string[] = []
const files = process.argv.slice(2)
const print = process.stdout.write.bind(process.stdout)

process.stdout.write = (chunk: string | Uint8Array) => {
  printed[printed.length - 1] += chunk.toString()
  return true
}

/** A block that waits for ever would let the process end, which is an error. */
let underWay: string | undefined

function next(): void {
  if (underWay !== undefined) throw new Error(`${underWay} came to no end`)
  const file = files.shift()
  if (file === undefined) {
    process.removeListener('beforeExit', next)
    print(JSON.stringify(printed))
    return
  }
  printed.push('')
  underWay = file
  // Not within the event handler, which would not be called again if nothing were pending afterwards.
  setImmediate(() => {
    void import(pathToFileURL(file).href).then(() => {
      underWay = undefined
    })
  })
}

process.on('beforeExit', next)
next()
