import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { storedFileAnswer } from '../../../src/host/api/daemon-requests.ts'
import { DISK_RESERVE_BYTES } from '../../../src/host/downloads/store.ts'
import { eventually } from '../../eventually.ts'
import { fillDisk, resizeDisk, smallDisk } from '../os/small-disk.ts'
import { shortenSleeps } from './clocks.ts'
import { loneContent } from './lone-content.ts'
import { artefactOf, MEBIBYTE, randomContent, sha256, testNodes } from './nodes.ts'

const BYTES = randomContent(3 * MEBIBYTE)
/** A disk of this size has room for one file, but not for two. */
const DISK_MIB = DISK_RESERVE_BYTES / MEBIBYTE + 4

it('a download makes room by deleting files that nothing needs', async () => {
  const origin = await testNodes().origin(BYTES)
  const { content, directory } = await loneContent(smallDisk(DISK_MIB))
  await content.keep([], 'os')
  const unneeded = randomContent(3 * MEBIBYTE)
  writeFileSync(join(directory, sha256(unneeded)), unneeded)

  await content.ensure(artefactOf(BYTES, origin.url))

  expect(readdirSync(directory).sort()).toEqual(['boot', sha256(BYTES)].sort())
})

it('a download that does not fit reports content.no-space, deletes no needed file, and continues once there is room', async () => {
  shortenSleeps()
  const origin = await testNodes().origin(BYTES)
  const { content, directory } = await loneContent(smallDisk(DISK_MIB))
  const needed = randomContent(3 * MEBIBYTE)
  writeFileSync(join(directory, sha256(needed)), needed)
  await content.keep([sha256(needed)], 'os')
  const stored = content.ensure(artefactOf(BYTES, origin.url))
  await eventually(() => expect(content.problems()).toMatchObject([{ code: 'content.no-space' }]))

  resizeDisk(directory, 2 * DISK_MIB)

  expect(sha256(readFileSync(await stored))).toBe(sha256(BYTES))
  expect(await content.find(sha256(needed))).not.toBeNull()
})

it('an app that does not fit is refused with the hint to repeat the command, which then works', async () => {
  const { content, directory } = await loneContent(smallDisk(48))
  const apply = () => storedFileAnswer(content.adoptText('till', 'kind: ConfigMap', 60_000))

  expect(await apply()).toMatchObject({
    ok: false,
    hint: `free some space on the file system of ${directory}, then repeat any command that failed`,
  })

  resizeDisk(directory, DISK_MIB)
  expect(await apply()).toMatchObject({ ok: true })
})

it('a download keeps its data if the disk fills up in the middle of a write', async () => {
  shortenSleeps()
  const origin = await testNodes().origin(BYTES)
  const { content, directory } = await loneContent(smallDisk(DISK_MIB))
  const sendRest = Promise.withResolvers<void>()
  origin.behaviour = (_request, response) => {
    origin.behaviour = null
    response.write(BYTES.subarray(0, 1_001))
    void sendRest.promise.then(() => response.end(BYTES.subarray(1_001)))
    return true
  }
  const stored = content.ensure(artefactOf(BYTES, origin.url))
  await eventually(() => expect(content.activeDownloads()[0]?.progress.bytes).toBe(1_001))
  resizeDisk(directory, 1)
  sendRest.resolve()
  await eventually(() => expect(content.problems()).toMatchObject([{ code: 'content.no-space' }]))

  resizeDisk(directory, DISK_MIB)

  expect(sha256(readFileSync(await stored))).toBe(sha256(BYTES))
  expect(origin.requests.filter(({ range }) => range === null)).toHaveLength(1)
})

it('the download cache starts on a full disk, and still serves its files', async () => {
  const disk = smallDisk(4)
  const directory = join(disk, 'content')
  await (await loneContent(directory)).content.stop()
  writeFileSync(join(directory, sha256(BYTES)), BYTES)
  writeFileSync(join(directory, 'boot'), 'an earlier boot')
  fillDisk(disk)

  const { content } = await loneContent(directory)

  expect(await content.isShared(sha256(BYTES))).toBe(true)
})
