import { readFileSync } from 'node:fs'
import { describe, expect, it } from 'vitest'
import { allRoutes, openRoutes } from '../../../src/host/api/handlers.ts'
import type { RemoteCaller } from '../../../src/host/api/remote-access.ts'
import { PERMISSIONS } from '../../../src/host/api/remote-access.ts'
import type { Route } from '../../../src/host/api/route.ts'
import { COMMAND_ROUTES, ROUTES } from '../../../src/host/api/routes.ts'
import type { Routes } from '../../../src/host/api/routing.ts'
import { FakeDaemon } from './fixtures.ts'

/** Lists the routes in the form `GET /v1/status`, without middleware. */
const namesOf = ({ routes }: Routes): string[] =>
  [...new Set(routes.map(({ method, path }) => `${method} ${path}`))]
    .filter((name) => name !== 'ALL /*')
    .toSorted()

const COLUMNS = ['server', 'agent', 'operator', 'reader', 'page', 'token'] as const

describe('the remote API permission table', () => {
  it('lists exactly the routes of the API, each once', () => {
    const view = new FakeDaemon()
    const all = [...Object.values(ROUTES), ...COMMAND_ROUTES, ...view.featureRoutes()]
    const named = (rows: readonly Route[]): string[] =>
      rows.map(({ method, path }) => `${method} ${path}`).toSorted()
    expect(named(all)).toEqual(namesOf(allRoutes({ view })))
    const open = all.filter(({ permission: may }) => PERMISSIONS[may].page === 'yes')
    expect(named(open)).toEqual(namesOf(openRoutes({ view })))
  })

  it('matches the table in docs/permissions.md', () => {
    const rows = Object.values(PERMISSIONS).map(
      (line) => `| ${[line.description, ...COLUMNS.map((name) => line[name])].join(' | ')} |`,
    )
    const page = readFileSync(new URL('../../../docs/permissions.md', import.meta.url), 'utf8')
    expect(page).toContain(rows.join('\n'))
  })

  it('makes the API return HTTP 403 for any route that the table does not grant to the caller’s role', async () => {
    const statusOf = async (caller: RemoteCaller, method: string, path: string) =>
      (await allRoutes({ view: new FakeDaemon() }, caller).request(path, { method })).status
    expect(await statusOf('operator', 'GET', '/v1/new')).toBe(403)
    expect(await statusOf('operator', 'DELETE', '/v1/status')).toBe(403)
    expect(await statusOf('reader', 'GET', '/v1/backups')).toBe(403)
    expect(await statusOf('reader', 'GET', '/v1/status')).toBe(200)
  })
})
