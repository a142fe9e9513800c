import { render } from 'preact';
import { Page } from './pages/page';
import './style.css';

render(<Page />, document.body);
