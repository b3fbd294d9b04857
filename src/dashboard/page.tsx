// Entry point of the dashboard's page.
import { render } from 'preact';

render(<h1>weft</h1>, document.getElementById('page') ?? document.body);
