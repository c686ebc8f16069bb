import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { expect, it } from 'vitest'
import { testDirectory } from '../../directories.ts'

it('if the disk is too full for a safety copy of the datastore, muster leaves no partial copy and reports how much space is needed', async () => {
  const directory = testDirectory()
  const module = join(import.meta.dirname, '../../../src/host/distribution/data-directory.ts')
  const work = `
    import { readdirSync } from 'node:fs'
    import { makeSafetyCopy } from '${module}'
    const said = await makeSafetyCopy(process.argv[1] + '/etcd', 'before').catch((error) => error.message)
    console.log(JSON.stringify({ said, left: readdirSync(process.argv[1]) }))`
  const script =
    'mount -t tmpfs -o size=8m none "$1" && mkdir "$1/etcd" && head -c 5m /dev/zero > "$1/etcd/db" && exec "$2" --input-type=module -e "$3" "$1"'
  const { stdout } = await execa('unshare', [
    ...['--mount', 'sh', '-c', script, 'sh', directory],
    ...[process.execPath, work],
  ])
  const { said, left } = JSON.parse(stdout)
  expect(said).toMatch(
    /^no space left for the datastore: muster must first make a safety copy of .*etcd, which needs 197 MiB, but only 3 MiB/,
  )
  expect(left).toEqual(['etcd'])
  expect(readdirSync(directory)).toEqual([])
})
