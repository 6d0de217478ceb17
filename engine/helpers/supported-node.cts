// The first module that each entry point of the package runs. An older Node.js gets an error that names its version
// and the required one, before anything fails for lack of a newer feature.
//
// CommonJS, because require() on Node.js 18 can load nothing else. It has to parse there, and everything that an
// entry point imports has to link there: exports of builtins that such a Node.js lacks are read from the namespace,
// not imported by name.
if (Number.parseInt(process.versions.node, 10) < 26) {
  throw new Error(`Concord needs Node.js 26 or later, and this is ${process.versions.node}.`)
}
