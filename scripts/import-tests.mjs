// Runs the test files that TEST_FILES lists, separated by spaces, in this process.
import { pathToFileURL } from 'node:url';

for (const file of process.env.TEST_FILES.split(' ')) await import(pathToFileURL(file).href);
