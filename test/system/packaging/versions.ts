// Which versions a test gets when it installs packages into a project of its own, which has no lockfile.

/** Whether this is a run of `npm run test:newest`. */
export const IS_NEWEST = process.env['TEST_VERSIONS'] === 'newest'

/**
 * All other runs ignore what was published later, so that another project's release cannot fail the gate. Move the date
 * when package.json or a test needs a later version.
 */
export const PUBLISHED_BEFORE = IS_NEWEST ? undefined : '2027-01-10T00:00:00Z'
