/**
 * Saves the plugin `auth` from hashing the same access token again for every call.
 *
 * Remembering the result by the call's options is not enough, because they are often a new object for each call. So
 * the options carry a "holder" under this symbol. The holder is an empty object that stands for the source of the
 * token: a client's connection, or a store made by `db.with({ token })`. It lives as long as that source. The plugin
 * uses the holder as the key of a `WeakMap`, so the remembered token goes away together with its source.
 *
 * The holder grants nothing: the plugin still compares each call's token with the remembered one.
 *
 * The symbol comes from `Symbol.for`, so that it is the same if an application loads two copies of this package.
 */
export const TOKEN_HOLDER = Symbol.for('concord.tokenHolder')
