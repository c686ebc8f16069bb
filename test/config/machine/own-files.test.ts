import { hash } from 'node:crypto'
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { afterAll, expect, it } from 'vitest'
import { makeFiles } from '../config-files.ts'

const SCRIPT = join(import.meta.dirname, '../../../config/debian/files/usr/lib/muster/own-files')
const FOLDER = 'var/lib/rancher'
const files = makeFiles()
afterAll(() => files.remove())

async function bootWith(own: Record<string, string>): Promise<Record<string, string>> {
  for (const [name, text] of Object.entries(own)) files.write(`image/${FOLDER}/${name}`, text)
  const list = Object.entries(own).map(([name, text]) => `${hash('sha256', text)}  ${FOLDER}/${name}\n`)
  files.write('image/usr/share/muster/own-files.sha256', list.sort().join(''))
  await execa(SCRIPT, [files.path('image'), files.directory])
  return Object.fromEntries(
    readdirSync(files.path(FOLDER)).map((name) => [
      name,
      readFileSync(files.path(`${FOLDER}/${name}`), 'utf8'),
    ]),
  )
}

it('booting a new OS image updates the files that the image ships in /var/lib/rancher, and backs up a locally edited file before replacing that file', async () => {
  files.write('usr/local/.state/other', '')
  const first = { 'a b.tar': '1', gone: '1', used: '1', replaced: '1', left: '1' }
  expect(await bootWith(first)).toEqual(first)
  for (const name of ['used', 'replaced', 'left', 'data']) files.write(`${FOLDER}/${name}`, 'own')
  expect(await bootWith({ 'a b.tar': '2', added: '2', used: '1', replaced: '2' })).toEqual({
    ...{ 'a b.tar': '2', added: '2', replaced: '2' },
    ...{ used: 'own', 'replaced.~1~': 'own', left: 'own', data: 'own' },
  })
})
