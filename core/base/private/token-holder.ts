/**
 * The key, in the options of a call, of an object that lives as long as the connection or the store from `with()` through which
 * the call's token came. The options of each call are new, so a plugin that checks tokens remembers its result by this object.
 * The object has no content and grants nothing. A registered symbol, because two copies of the package may share a node.
 */
export const TOKEN_HOLDER = Symbol.for('concord.tokenHolder')
