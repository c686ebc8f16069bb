import { afterAll, expect, it } from 'vitest'
import { makeFiles, muster, read } from './config-files.ts'

const files = makeFiles()
afterAll(() => files.remove())

it('`backups.at` without `every` means a daily backup at that time', () => {
  expect(read([files.write('at.yaml', muster('backups: {at: "03:00"}'))]).backups).toMatchObject({
    schedule: { everyMs: 24 * 3_600_000, atMs: 3 * 3_600_000 },
    usesDefault: false,
  })
})
