import { chownSync, rmSync, symlinkSync } from 'node:fs'
import { basename } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { cleanStale, makeLabDirectory, writeLabRecord } from '../../lab/machines/registry.ts'

/** Creates the directory of a kept lab, which the clean-up of other tests leaves alone. */
function keptLab() {
  const directory = makeLabDirectory('registry')
  onTestFinished(() => rmSync(directory, { recursive: true, force: true }))
  writeLabRecord(directory, { name: 'registry', owner: { pid: 0, startTime: '' }, processes: [], kept: true })
  return directory
}
const clean = (directory: string) =>
  cleanStale(basename(directory).replace('muster-lab-', ''), { alsoKept: true })

it('the lab’s clean-up removes a directory of the current user', () => {
  const directory = keptLab()
  expect(clean(directory)).toEqual([directory])
})

it('the lab’s clean-up ignores a directory of another user', { tags: ['root'] }, () => {
  const directory = keptLab()
  chownSync(directory, 65_534, 65_534)
  expect(clean(directory)).toEqual([])
})

it('the lab’s clean-up ignores a symbolic link to a lab', () => {
  const directory = keptLab()
  const link = `${directory}-link`
  symlinkSync(directory, link)
  onTestFinished(() => rmSync(link))
  expect(clean(link)).toEqual([])
})
