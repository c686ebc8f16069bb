/** A Python program that runs a script, and ends it before its Nth change to a file. STEPS gives N. */
export const INTERRUPT = `import os, runpy, sys
left = int(os.environ['STEPS'])
def count(event, _):
    global left
    left -= event in ('os.chown', 'os.chmod', 'os.rename', 'subprocess.Popen')
    if left == 0: os._exit(9)
sys.addaudithook(count)
sys.argv.pop(0)
sys.path[0] = os.path.dirname(sys.argv[0])
runpy.run_path(sys.argv[0])`
