/** Runs the boot script's mounts and follow-image on small images. test/boot/var-lib.test.ts boots whole systems. */
import { once } from 'node:events'
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { afterEach, beforeEach, expect, it } from 'vitest'
import { Disk, unmountDisksIn } from '../../../lab/machines/disk.ts'
import { useEmptyDirectory } from '../../directories.ts'
import { INTERRUPT } from './interrupt.ts'

const DEBIAN = join(import.meta.dirname, '../../../config/debian')
const FIXTURE = join(import.meta.dirname, '../../fixtures/var-lib')
const directory = useEmptyDirectory()

/** Each image has a file that belongs to root, and an empty database that belongs to an account with its own ID. */
const MAKE_IMAGES = `image() {
  mkdir $1; cd $1
  mkdir -p etc/cos home opt root srv usr/lib usr/local var/lib/dpkg var/lib/till/db/empty
  cp -r "$DEBIAN/initramfs-tools" etc/; touch usr/lib/os-release
  printf '%s\\n' root:x:0:0::/root: till:x:$2:$2::/none: >etc/passwd; printf '%s\\n' root:x:0: till:x:$2: >etc/group
  for file in dpkg/status till/version till/only-$1 till/db/control till/db/catalog; do echo $1 >var/lib/$file; done
  chown -R $2:$2 var/lib/till/db; cd ..
}
image v1 801; image v2 802; mkdir root state state/cOS`

const MOUNT_ROOT = `rootmnt=$PWD/root slots_scripts=$DEBIAN/initramfs-tools/scripts
mount -t tmpfs tmpfs /run; mount --bind -o ro $IMAGE root; mount --bind disk root/usr/local
. "$slots_scripts/slots"; sync() { :; }; panic() { echo "$*" >&2; exit 1; }; slots_state=$PWD/state
slots_change /run/overlay etc var`
const FOLLOW = 'python3 -c "$INTERRUPT" "$DEBIAN/files/usr/lib/muster/follow-image" . "$OLDPWD/$IMAGE"'

async function shell(script: string, env: Readonly<Record<string, string>> = {}): Promise<string> {
  const options = { cwd: directory, env: { DEBIAN, FIXTURE, INTERRUPT, ...env } }
  return (await execa('unshare', ['--mount', 'sh', '-ec', `umask 022; ${script}`], options)).stdout
}

/** Runs a command in /var/lib. `whileLocked` runs before the data partition's directories are mounted. */
const boot = (image: string, command: string, whileLocked = ':'): Promise<string> =>
  shell(`${MOUNT_ROOT}; ${whileLocked}; slots_lay_out; cd root; ${FOLLOW} 2>&1; cd var/lib; ${command}`, {
    IMAGE: image,
    STEPS: '-1',
  })

const list = (image: string, path: string): Promise<string> =>
  shell(`mkdir -p ${image}${path}; echo ${path} >>${image}/etc/cos/persistent`)

const makePassive = (image: string): Promise<string> =>
  shell(`mke2fs -qF -t ext4 -d ${image} state/cOS/passive.img 8M`)

const SHOW = 'echo $(cat till/version till/only-* till/db/control till/db/catalog)'

let disk: Disk
beforeEach(async () => {
  mkdirSync(join(directory, 'disk'))
  await shell(MAKE_IMAGES)
  disk = (await Disk.create(join(directory, 'disk'), '1G')) ?? expect.unreachable('there is no loop device')
})
afterEach(() => unmountDisksIn(directory))

it('an upgrade and a rollback keep a service’s new files, and add, replace and remove those of the image', async () => {
  await boot('v1', 'install -o 801 -m 600 till/version till/db/rows; mkdir other; echo kept >other/rows')
  const show = `${SHOW} $(cat till/db/rows other/rows) $(stat -c %u till/db/* | uniq)`
  expect(await boot('v2', show)).toBe('v2 v2 v2 v2 v1 kept 802')
  expect(await boot('v1', show)).toBe('v1 v1 v1 v1 v1 kept 801')
})

it.for([
  ['has changed a file', 'echo V1 >till/db/control', 'V1 v1'],
  ['has committed to a write-ahead log', 'install -o 801 /dev/null till/db/control-wal', 'v1 v1'],
  ['has removed a file', 'rm till/db/control', 'v1'],
] as const)('a database gets no file of a new image after its service %s', async ([, use, database]) => {
  await boot('v1', use)
  expect(await boot('v2', SHOW)).toBe(`v2 v2 ${database}`)
  expect(await boot('v2', `${SHOW} $(stat -c %u till/db/* | uniq)`)).toBe(`v2 v2 ${database} 802`)
})

it('a database stays complete under an image that no longer has it', async () => {
  await boot('v1', 'echo used >till/db/control')
  await shell('rm -r v2/var/lib/till')
  expect(await boot('v2', 'find till | sort | xargs')).toBe(
    'till till/db till/db/catalog till/db/control till/db/empty',
  )
})

it('an upgrade neither replaces nor restores a file that root has changed or removed on the machine', async () => {
  await shell('echo v1 >v1/var/lib/till/unwanted; echo v2 >v2/var/lib/till/unwanted')
  await boot('v1', 'echo mine | tee till/version till/only-v1; rm till/unwanted')
  expect(await boot('v2', `${SHOW}; test ! -e till/unwanted`)).toBe('mine mine v2 v2 v2')
})

it('a directory that the owner has removed gets the image’s files again', async () => {
  await boot('v1', 'rm -r till')
  expect(await boot('v1', SHOW)).toBe('v1 v1 v1 v1')
})

it('a file of the image can become a directory or a symlink', async () => {
  await shell('cd v2/var/lib/till; rm version; ln -s only-v2 version; mkdir only-v1; touch only-v1/file')
  await boot('v1', ':')
  expect(await boot('v2', 'readlink till/version; test -f till/only-v1/file')).toBe('only-v2')
  expect(await boot('v1', SHOW)).toBe('v1 v1 v1 v1')
})

it('the package database, cloud-init’s state and /etc are reset at each boot', async () => {
  await boot('v1', 'echo changed >dpkg/status; touch cloud/instance ../../etc/note')
  expect(await boot('v1', 'cat dpkg/status; ls cloud; test ! -e ../../etc/note')).toBe('v1')
})

it('unlocking an encrypted disk hides neither cloud-init’s state nor a disk that is mounted in /var/lib', async () => {
  // systemd has made all mounts shared by then.
  const whileLocked = `mount --make-rshared root; mount --make-private root/usr/local
    (cd root/var/lib; mkdir cloud ssd; mount -t tmpfs ssd ssd; echo early | tee cloud/a >ssd/a)`
  const show = 'cat cloud/a ssd/a | xargs; ! grep " $OLDPWD/usr/local/\\| /run/slots-" /proc/mounts'
  expect(await boot('v1', show, whileLocked)).toBe('early early')
})

it('a directory that the image lists gets the image’s files only once', async () => {
  for (const image of ['v1', 'v2']) await list(image, '/var/lib/till')
  await boot('v1', ':')
  expect(await boot('v2', SHOW)).toBe('v1 v1 v1 v1')
})

it('a database that 0.9.0 kept in a listed directory is neither replaced nor hidden from its account', async () => {
  await shell(`chown 802 v2/var/lib/till; mkdir -p disk/.state/var/lib/till
    cp -a v1/var/lib/till/db disk/.state/var/lib/till/; chown -R 802:802 disk/.state/var/lib/till/db`)
  expect(await boot('v2', `${SHOW} $(stat -c %u till)`)).toBe('v2 v2 v1 v1 802')
})

it('a directory stays persistent through upgrades that no longer list it, until its data is removed', async () => {
  for (const path of ['/var/spool/till', '/data', '/gone']) await list('v1', path)
  await shell('mkdir v2/data')
  await boot('v1', 'echo kept | tee ../spool/till/rows ../../data/rows ../../gone/rows')

  for (const passive of ['v1', 'v2']) {
    await makePassive(passive)
    expect(await boot('v2', 'cat ../spool/till/rows ../../data/rows | xargs')).toBe('kept kept')
  }

  await shell('rm -r disk/.state/var/spool/till')
  await boot('v2', 'test ! -e ../spool/till && test -e ../../usr/local/.state/gone/rows')
})

it('a failed trial boot does not leave its persistent directories to the fallback system', async () => {
  await list('v2', '/etc/network')
  await makePassive('v1')
  await boot('v2', 'touch ../../etc/network/broken')
  await boot('v1', 'test ! -e ../../etc/network')
})

it('a boot continues from the records of an update that a power cut interrupted', async () => {
  await shell(`mkdir -p disk/.state/var/lib disk/.state/var/spool/till; cp "$FIXTURE"/*.json "$FIXTURE"/*.txt disk/.state/
    cp -a v1/var/lib/till disk/.state/var/lib/; chown -R 802:802 disk/.state/var/lib/till/db
    touch disk/.state/var/spool/till/rows`)
  expect(await boot('v2', `${SHOW}; test -e ../spool/till/rows`)).toBe('v2 v2 v2 v2')
})

it('either image gets all of its files after a power cut at any step of an update', async () => {
  await boot('v1', ':')
  let steps = 0
  let isInterrupted = true
  while (isInterrupted) {
    steps += 1
    await disk.sync()
    const script = `${MOUNT_ROOT}; slots_lay_out; cd root; set +e; ${FOLLOW}; echo $?; read -r _; true`
    const env = { DEBIAN, INTERRUPT, IMAGE: 'v2', STEPS: String(steps) }
    const running = execa('unshare', ['--mount', 'sh', '-ec', script], { cwd: directory, env })
    isInterrupted = String(await once(running.stdout, 'data')) === '9\n'
    // The kernel may or may not have written the last changes.
    if (steps % 3 !== 0) await disk.sync()
    await disk.stop()
    running.stdin.end()
    await running
    await disk.recover()

    const show = `${SHOW} $(stat -c %u till/db/* | uniq)`
    if (steps % 2 === 0) expect(await boot('v2', show)).toBe('v2 v2 v2 v2 802')
    expect(await boot('v1', show)).toBe('v1 v1 v1 v1 801')
  }
  expect(steps).toBeGreaterThan(15)
}, 600_000)
