/** The accounts of every test server. */

/** Distinctive, so that a test can search logs and errors for it. */
export const PASSWORD = 'pw-7c1e-never-shown'

/** `app` owns the database `app` and has no other privilege; `admin` is the superuser. */
export const urlOf = (port: number, role: 'app' | 'admin' = 'app', database = 'app'): string =>
  `postgres://${role}:${PASSWORD}@127.0.0.1:${port}/${database}`
