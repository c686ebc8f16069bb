/** Tests /usr/lib/muster/follow-image on small images. test/boot/parity.test.ts runs it in a whole system. */
import { once } from 'node:events'
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { afterEach, beforeEach, expect, it } from 'vitest'
import { Disk, unmountDisksIn } from '../../../lab/machines/disk.ts'
import { shellQuotedIfNeeded } from '../../../src/core/base/shell-quoted.ts'
import { useEmptyDirectory } from '../../directories.ts'
import { INTERRUPT } from './interrupt.ts'

const DEBIAN = join(import.meta.dirname, '../../../config/debian')
const RECORD_OF_0_8 = join(import.meta.dirname, '../../fixtures/0.8.0/owners.json')
const directory = useEmptyDirectory()

/** The two accounts of v1 exchange their IDs in v2. */
const MAKE_IMAGES = `image() {
  mkdir -p $1/etc/cos $1/home $1/srv $1/var/log $1/usr/local
  cp -r "$DEBIAN/initramfs-tools" $1/etc/
  echo /data >$1/etc/cos/persistent
  printf '%s\\n' root:x:0:0::/root: till:x:$2:$2::/home/till: scale:x:$3:$3::/home/scale: >$1/etc/passwd
  printf '%s\\n' root:x:0: till:x:$2: scale:x:$3: >$1/etc/group
  install -d -o $2 -g $2 $1/data $1/home/till
}
image v1 1000 1001; image v2 1001 1000; mkdir root`

const LAY_OUT = `rootmnt=$PWD/root slots_scripts=$DEBIAN/initramfs-tools/scripts
mount --bind $IMAGE root; mount --bind disk root/usr/local
. "$slots_scripts/slots"; sync() { :; }
slots_change "$rootmnt/usr/local/.state" home srv; for each in data var/log; do slots_initialise $each; slots_keep $each; done; cd root`
const FOLLOW = 'python3 -c "$INTERRUPT" "$DEBIAN/files/usr/lib/muster/follow-image" . "$OLDPWD/$IMAGE"'

async function shell(script: string, env: Readonly<Record<string, string>> = {}): Promise<string> {
  const options = { cwd: directory, env: { DEBIAN, INTERRUPT, ...env } }
  return (await execa('unshare', ['--mount', 'sh', '-ec', `umask 022; ${script}`], options)).stdout
}

const boot = (image: string, command: string): Promise<string> =>
  shell(`${LAY_OUT}; ${FOLLOW} 2>&1; ${command}`, { IMAGE: image, STEPS: '-1' })

const create = (id: number, path: string, mode = '600'): string =>
  `install -D -o ${id} -g ${id} -m ${mode} /dev/null ${path}`

let disk: Disk
beforeEach(async () => {
  mkdirSync(join(directory, 'disk'))
  await shell(MAKE_IMAGES)
  disk = (await Disk.create(join(directory, 'disk'), '1G')) ?? expect.unreachable('there is no loop device')
})
afterEach(() => unmountDisksIn(directory))

it('two accounts that exchange their IDs keep their files after a power cut at any step, in either image', async () => {
  const show = 'stat -c %u:%g:%a home/till/tool var/log/scale/log | xargs'
  const expected = { v1: '1000:1000:4750 1001:1001:600', v2: '1001:1001:4750 1000:1000:600' }
  await shell('install -d -o 1001 -g 1001 v1/var/log/scale; install -d -o 1000 -g 1000 v2/var/log/scale')
  await boot('v1', `${create(1000, 'home/till/tool', '4750')}; ${create(1001, 'var/log/scale/log')}`)
  let steps = 0
  let isInterrupted = true
  while (isInterrupted) {
    steps += 1
    await disk.sync()
    // Stop the file system before the overlay is unmounted, which would flush it.
    const script = `${LAY_OUT}; set +e; ${FOLLOW}; echo $?; read -r _; true`
    const env = { DEBIAN, INTERRUPT, IMAGE: 'v2', STEPS: String(steps) }
    const running = execa('unshare', ['--mount', 'sh', '-ec', script], { cwd: directory, env })
    isInterrupted = String(await once(running.stdout, 'data')) === '9\n'
    // The kernel may or may not have written the last changes.
    if (steps % 3 === 0) await disk.sync()
    await disk.stop()
    running.stdin.end()
    await running
    await disk.recover()
    if (steps % 2 === 0) expect(await boot('v2', show)).toBe(expected.v2)
    expect(await boot('v1', show)).toBe(expected.v1)
  }
  expect(steps).toBeGreaterThan(15)
}, 600_000)

it('a boot finishes the change of owners that release 0.8.0 recorded before a power cut', async () => {
  const files = `${create(1000, 'home/till/tool', '4750')}; ${create(1001, 'var/log/scale')}`
  const restoreRecord = `cp ${shellQuotedIfNeeded(RECORD_OF_0_8)} usr/local/.state/owners.json`
  // Without the record, this file would get another owner too.
  await boot('v1', `${files}; ${create(1000, 'data/unlisted')}; ${restoreRecord}`)
  const owners = await boot('v2', 'stat -c %u:%g:%a home/till/tool var/log/scale data/unlisted | xargs')
  expect(owners).toBe('1001:1001:4750 1000:1000:600 1000:1000:600')
})

it('files that may be an app’s data keep their owner, even behind a symlink or in another account’s directory', async () => {
  const files = ['srv/app', 'home/app/file', 'home/till/app', 'data/app', 'var/log/pods/app']
  await boot('v1', `${files.map((file) => create(1001, file)).join('; ')}; ln -s "$PWD/srv" var/log/link`)
  expect(await boot('v2', `stat -c %u:%g ${files.join(' ')} | uniq`)).toBe('1001:1001')
})

it('a pod’s files in /var/log keep their owner if the image gives that ID to another account', async () => {
  await boot('v1', `install -d -o 1000 -g 1000 var/log/app; ${create(1000, 'var/log/app/log')}`)
  expect(await boot('v2', 'stat -c %u:%g var/log/app var/log/app/log | uniq')).toBe('1000:1000')
})

it('a home that two accounts share follows the first account, whose UID the cloud-config takes from it', async () => {
  await shell('echo anna:x:1003:1003::/home/shop: >>v1/etc/passwd')
  await boot('v1', 'install -d -o 1003 home/shop')
  await shell(
    'echo guest:x:1003:1003::/home/shop: >>v2/etc/passwd; echo anna:x:1004:1004::/home/shop: >>v2/etc/passwd',
  )
  expect(await boot('v2', 'stat -c %u home/shop')).toBe('1003')
})

it('a directory whose owner was changed on the machine keeps that owner, and is reported', async () => {
  await boot('v1', 'chown 999:999 data')
  expect(await boot('v2', 'stat -c %u:%g data')).toMatch(/gives \/data to till.* ID 999\n.*\n999:999$/)
})

it('a directory that the new image makes persistent keeps the owner that the image gave it', async () => {
  await boot('v1', 'umount data; rmdir usr/local/.state/data')
  await shell(create(1001, 'v2/data/seed'))
  expect(await boot('v2', 'stat -c %u data data/seed | uniq')).toBe('1001')
})

it('a persistent directory gets the new image’s directories, but not its files', async () => {
  await boot('v1', 'true')
  await shell(create(1001, 'v2/data/wal/segment'))
  expect(await boot('v2', 'find data | xargs')).toBe('data data/wal')
})

it('an ACL entry stays with its account, and a transferred program keeps its capabilities', async () => {
  const aclFor = (id: string): string =>
    `0200000001000600ffffffff02000400${id}04000000ffffffff10000400ffffffff20000000ffffffff`
  const capability = '0100000200040000000000000000000000000000'
  const python = (code: string): string => `python3 -c 'import os; ${code}'`
  const set = (name: string, hex: string): string =>
    python(`os.setxattr("data/f", "${name}", bytes.fromhex("${hex}"))`)
  const get = (name: string): string => python(`print(os.getxattr("data/f", "${name}").hex())`)
  const acl = 'system.posix_acl_access'
  await boot(
    'v1',
    `${create(1000, 'data/f')}; ${set(acl, aclFor('e9030000'))}; ${set('security.capability', capability)}`,
  )
  expect(await boot('v2', `${get(acl)}; ${get('security.capability')}`)).toBe(
    `${aclFor('e8030000')}\n${capability}`,
  )
})

it('a home from before the record does not pass to the image’s account, and returns to its own account', async () => {
  const home = `${create(1000, 'home/anna/.profile')}; chown 1000:1000 home/anna`
  await shell(`${LAY_OUT}; ${home}`, { IMAGE: 'v1' })
  const show = 'stat -c %u:%g home/anna home/anna/.profile | uniq'
  expect(await boot('v1', show)).toBe('70000:70000')
  await shell('echo anna:x:1002:1003::/home/anna: >>v1/etc/passwd; echo anna:x:1003: >>v1/etc/group')
  expect(await boot('v1', show)).toBe('1002:1003')
})
